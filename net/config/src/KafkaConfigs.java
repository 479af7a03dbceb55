// Prints kafka_configs.txt from the definitions in Kafka's jars:
//   java -cp "LIBS/*" net/config/src/KafkaConfigs.java > net/config/src/kafka_configs.txt

import java.util.List;
import java.util.Set;
import java.util.TreeMap;
import org.apache.kafka.common.config.ConfigDef;
import org.apache.kafka.common.utils.internals.AppInfoParser;
import org.apache.kafka.coordinator.group.GroupConfig;
import org.apache.kafka.server.config.AbstractKafkaConfig;
import org.apache.kafka.server.config.DynamicBrokerConfig;
import org.apache.kafka.storage.internals.log.LogConfig;

public class KafkaConfigs {
    public static void main(String[] arguments) {
        System.out.println("# Every config of Kafka " + AppInfoParser.getVersion() + ", as printed by KafkaConfigs.java.");
        System.out.println("# A line has the resource, the name, and the default unless that is null.");
        System.out.println("# A broker's config is `dynamic` if Kafka can change it at runtime, and otherwise `static`.");
        print("topic", LogConfig.configDefCopy(), null);
        print("group", GroupConfig.CONFIG_DEF, null);
        print("static", AbstractKafkaConfig.CONFIG_DEF, DynamicBrokerConfig.ALL_DYNAMIC_CONFIGS);
    }

    static void print(String resource, ConfigDef definition, Set<String> dynamic) {
        for (var key : new TreeMap<>(definition.configKeys()).values()) {
            Object value = key.hasDefault() ? key.defaultValue : null;
            if (value instanceof List<?> list) value = String.join(",", list.stream().map(String::valueOf).toList());
            if (value instanceof Class<?> type) value = type.getName();
            boolean isDynamic = dynamic != null && dynamic.contains(key.name);
            System.out.println((isDynamic ? "dynamic" : resource) + " " + key.name + (value == null ? "" : "=" + value));
        }
    }
}
