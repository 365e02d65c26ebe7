import com.fasterxml.jackson.databind.ObjectMapper;
import java.math.BigInteger;
import java.util.*;
import java.util.regex.Pattern;
import org.apache.kafka.common.config.ConfigDef;
import org.apache.kafka.common.config.ConfigException;
import org.apache.kafka.server.config.DynamicBrokerConfig;
import org.apache.kafka.server.config.DynamicConfig;
import org.apache.kafka.storage.internals.log.LogConfig;

/** Prints Kafka's topic and dynamic broker settings as JSON lines, with values that Kafka's definitions accept and refuse. */
public class ListSettings {
    public static void main(String[] args) throws Exception {
        var json = new ObjectMapper();
        for (var key : LogConfig.configKeys().values()) System.out.println(json.writeValueAsString(row("topic", key)));
        for (var mode : DynamicBrokerConfig.dynamicConfigUpdateModes().entrySet()) {
            var key = DynamicConfig.Broker.configKeys().get(mode.getKey());
            System.out.println(json.writeValueAsString(row(mode.getValue(), key)));
        }
    }

    static Map<String, Object> row(String scope, ConfigDef.ConfigKey key) {
        List<String> accepted = new ArrayList<>(), refused = new ArrayList<>();
        for (String value : candidates(key)) {
            try {
                Object parsed = ConfigDef.parseType(key.name, value, key.type);
                if (key.validator != null) key.validator.ensureValid(key.name, parsed);
                accepted.add(value);
            } catch (ConfigException e) {
                refused.add(value);
            }
        }
        String standard = Objects.toString(ConfigDef.convertToString(key.defaultValue, key.type), "");
        return Map.of("scope", scope, "name", key.name, "type", key.type.name(), "default", standard,
                "accepted", accepted, "refused", refused);
    }

    /** Both sides of every bound of the type and the validator, every word of the validator, and unusual spellings. */
    static Set<String> candidates(ConfigDef.ConfigKey key) {
        var values = new LinkedHashSet<String>();
        String rule = Objects.toString(key.validator, "");
        switch (key.type) {
            case BOOLEAN -> values.addAll(List.of("true", "false", "TRUE", "False", " false ", "yes", ""));
            case INT, LONG -> {
                String bounds = rule + " 0 -2147483648 2147483647 -9223372036854775808 9223372036854775807";
                Pattern.compile("-?\\d+").matcher(bounds).results().forEach(bound -> {
                    for (int step = -1; step <= 1; step++) {
                        values.add(new BigInteger(bound.group()).add(BigInteger.valueOf(step)).toString());
                    }
                });
                values.addAll(List.of("+05", "\t5 ", "+002000000", "1e7", "2000000L", ""));
            }
            case DOUBLE -> values.addAll(List.of("0", "1", "-0.1", "1.1", ".5", "5E-1", "0.5f", "0.5D", "0x1p-1", "NaN",
                    "Infinity", "inf", "half"));
            default -> {
                Pattern.compile("[A-Za-z0-9]+").matcher(rule).results().forEach(word -> {
                    values.addAll(List.of(word.group(), " " + word.group() + " ", word.group().toUpperCase(Locale.ROOT)));
                });
                values.add("");
                if (!rule.isEmpty()) values.addAll(List.of("*", "0:1, 1:2", "delete , compact"));
            }
        }
        return values;
    }
}
