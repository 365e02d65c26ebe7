// Maps Kerberos principals with Kafka's own classes.
//
//   java KerberosNames DEFAULT_REALM < cases
//
// For each line "RULES | PRINCIPAL | ...", it prints the line with Kafka's result as the third field.

import java.util.List;
import java.util.Scanner;
import org.apache.kafka.common.config.ConfigDef;
import org.apache.kafka.common.security.kerberos.KerberosName;
import org.apache.kafka.common.security.kerberos.KerberosShortNamer;

public final class KerberosNames {
    public static void main(String[] args) {
        for (var input = new Scanner(System.in); input.hasNextLine(); ) {
            String[] fields = input.nextLine().split(" \\| ");
            System.out.println(String.join(" | ", fields[0], fields[1], result(args[0], fields[0], fields[1])));
        }
    }

    static String result(String realm, String rules, String principal) {
        KerberosShortNamer namer = null;
        try {
            var list = (List<?>) ConfigDef.parseType("rules", rules, ConfigDef.Type.LIST);
            namer = KerberosShortNamer.fromUnparsedRules(realm, list.stream().map(String::valueOf).toList());
            return "User:" + namer.shortName(KerberosName.parse(principal));
        } catch (Exception e) {
            return namer == null ? "invalid" : "refused";
        }
    }
}
