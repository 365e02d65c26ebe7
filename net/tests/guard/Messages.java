import java.nio.ByteBuffer;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.HexFormat;
import java.util.List;
import java.util.TreeMap;
import java.util.UUID;
import org.apache.kafka.common.Uuid;
import org.apache.kafka.common.message.ApiMessageType;
import org.apache.kafka.common.protocol.ApiMessage;
import org.apache.kafka.common.protocol.ByteBufferAccessor;
import org.apache.kafka.common.protocol.MessageUtil;
import org.apache.kafka.common.protocol.types.BoundField;
import org.apache.kafka.common.protocol.types.Schema;
import org.apache.kafka.common.protocol.types.Struct;
import org.apache.kafka.common.protocol.types.TaggedFields;
import org.apache.kafka.common.protocol.types.Type;
import org.apache.kafka.common.record.internal.MemoryRecords;

/**
 * Prints messages as Kafka's classes encode them, for java.rs. Run it in this directory:
 *
 * <pre>java -cp "$KAFKA_HOME/libs/*" Messages.java > kafka-4.4.0.txt</pre>
 *
 * <p>A line holds the message's name, its version, its header version, its body in hex, and its fields, separated by "|".
 * The fields get distinct values, written as Rust's Debug writes them. A second line has null in every nullable field.
 */
public class Messages {
    private static final short[] KEYS = {2, 8, 9, 18, 27, 28, 35, 42, 68, 69, 76, 77, 78, 79, 80, 88, 89, 90, 91, 92, 94};

    private final boolean usesNull;
    private final List<String> fields = new ArrayList<>();
    private int counter = 10;

    private Messages(boolean usesNull) {
        this.usesNull = usesNull;
    }

    public static void main(String[] args) {
        for (short key : KEYS) {
            ApiMessageType api = ApiMessageType.fromApiKey(key);
            for (short v = api.lowestSupportedVersion(); v <= api.highestSupportedVersion(false); v++) {
                for (boolean usesNull : new boolean[] {false, true}) {
                    new Messages(usesNull).print(api.newRequest(), api.requestSchemas()[v], v, api.requestHeaderVersion(v));
                    new Messages(usesNull).print(api.newResponse(), api.responseSchemas()[v], v, api.responseHeaderVersion(v));
                }
            }
        }
    }

    private void print(ApiMessage message, Schema schema, short version, short headerVersion) {
        Struct struct = fill(schema);
        if (usesNull && fields.stream().noneMatch(field -> field.endsWith("None"))) {
            return;
        }
        ByteBuffer buffer = ByteBuffer.allocate(struct.sizeOf());
        struct.writeTo(buffer);
        message.read(new ByteBufferAccessor(buffer.flip()), version);
        String body = HexFormat.of().formatHex(MessageUtil.toByteBufferAccessor(message, version).buffer().array());
        String name = message.getClass().getSimpleName().replaceAll("Data$", "");
        fields.addAll(0, List.of(name, String.valueOf(version), String.valueOf(headerVersion), body));
        System.out.println(String.join("|", fields));
    }

    private Struct fill(Schema schema) {
        Struct struct = new Struct(schema);
        for (BoundField field : schema.fields()) {
            Object value = usesNull && field.def.type.isNullable() ? null : value(field.def.type);
            struct.set(field, value);
            String text = text(value);
            if (text != null) {
                fields.add(field.def.name + ": " + text);
            }
        }
        return struct;
    }

    private Object value(Type type) {
        if (type instanceof TaggedFields) {
            return new TreeMap<Integer, Object>();
        } else if (type instanceof Schema schema) {
            return fill(schema);
        } else if (type.isArray()) {
            Type element = type.arrayElementType().orElseThrow();
            return element instanceof Schema ? new Object[] {value(element)} : new Object[] {value(element), value(element)};
        }
        counter++;
        return switch (type.toString().replaceAll("COMPACT_|NULLABLE_", "")) {
            case "BOOLEAN" -> !usesNull;
            case "INT8" -> Byte.valueOf((byte) counter);
            case "INT16" -> Short.valueOf((short) counter);
            case "UINT16", "INT32" -> Integer.valueOf(counter);
            case "INT64" -> Long.valueOf(counter);
            case "UUID" -> new Uuid(1, counter);
            case "STRING" -> "s" + counter;
            case "RECORDS" -> MemoryRecords.readableRecords(ByteBuffer.wrap(new byte[] {1, 2, 3}));
            default -> throw new IllegalArgumentException("unknown type " + type);
        };
    }

    /** Returns null for a value that is not listed, such as a structure. */
    private static String text(Object value) {
        if (value == null) {
            return "None";
        } else if (value instanceof String) {
            return "\"" + value + "\"";
        } else if (value instanceof Uuid id) {
            return new UUID(id.getMostSignificantBits(), id.getLeastSignificantBits()).toString();
        } else if (value instanceof Object[] array && !(array[0] instanceof Struct)) {
            return Arrays.stream(array).map(Messages::text).toList().toString();
        }
        return value instanceof Number || value instanceof Boolean ? value.toString() : null;
    }
}
