import com.fasterxml.jackson.databind.ObjectMapper;
import java.io.FileReader;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Properties;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.NewPartitionReassignment;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.common.ElectionType;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.quota.ClientQuotaAlteration;
import org.apache.kafka.common.quota.ClientQuotaEntity;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.utils.Utils;

/**
 * Kafka's own clients: `Topic PROPERTIES create BROKERS BYTES`, `… quota BYTES_PER_S`, `… lead BROKER`, `… topics`
 * or `… read`.
 */
public class Topic {
    static final String NAME = "readings";
    static final int PARTITIONS = 6;

    public static void main(String[] arguments) throws Exception {
        var settings = new Properties();
        settings.load(new FileReader(arguments[0]));
        switch (arguments[1]) {
            case "create" -> create(settings, Short.parseShort(arguments[2]), arguments[3]);
            case "topics" -> topics(settings);
            case "quota" -> quota(settings, Double.parseDouble(arguments[2]));
            case "lead" -> lead(settings, Integer.parseInt(arguments[2]));
            default -> read(settings);
        }
    }

    static void create(Properties settings, short brokers, String bytesMax) throws Exception {
        try (var admin = Admin.create(settings)) {
            while (admin.describeCluster().nodes().get().size() < brokers) {
                Thread.sleep(200);
            }
            var topic = new NewTopic(NAME, PARTITIONS, brokers).configs(Map.of("max.message.bytes", bytesMax));
            admin.createTopics(List.of(topic)).all().get();
        }
    }

    static void quota(Properties settings, double bytesPerSecond) throws Exception {
        try (var admin = Admin.create(settings)) {
            var user = new ClientQuotaEntity(Map.of(ClientQuotaEntity.USER, "rookery"));
            var rate = new ClientQuotaAlteration.Op("producer_byte_rate", bytesPerSecond);
            admin.alterClientQuotas(List.of(new ClientQuotaAlteration(user, List.of(rate)))).all().get();
        }
    }

    /** Waits until all three replicas are in sync, and makes one broker the leader of every partition. */
    static void lead(Properties settings, int leader) throws Exception {
        var replicas = new NewPartitionReassignment(List.of(leader, leader % 3 + 1, (leader + 1) % 3 + 1));
        var assignments = new HashMap<TopicPartition, Optional<NewPartitionReassignment>>();
        for (int partition = 0; partition < PARTITIONS; partition++) {
            assignments.put(new TopicPartition(NAME, partition), Optional.of(replicas));
        }
        try (var admin = Admin.create(settings)) {
            admin.alterPartitionReassignments(assignments).all().get();
            while (!admin.describeTopics(List.of(NAME)).allTopicNames().get().get(NAME).partitions().stream()
                    .allMatch(it -> it.isr().size() == 3 && it.leader() != null && it.leader().id() == leader)) {
                admin.electLeaders(ElectionType.PREFERRED, assignments.keySet()).partitions().get();
                Thread.sleep(500);
            }
        }
    }

    static void topics(Properties settings) throws Exception {
        try (var admin = Admin.create(settings)) {
            admin.listTopics().names().get().forEach(System.out::println);
        }
    }

    /** Prints each record as a line of JSON. It reads to the end of each partition, however long that takes. */
    static void read(Properties settings) throws Exception {
        var json = new ObjectMapper();
        try (var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer())) {
            var leaders = new HashMap<TopicPartition, Integer>();
            while (leaders.size() < PARTITIONS) {
                for (var it : consumer.partitionsFor(NAME)) {
                    leaders.put(new TopicPartition(NAME, it.partition()), it.leader() == null ? 0 : it.leader().id());
                }
            }
            consumer.assign(leaders.keySet());
            consumer.seekToBeginning(leaders.keySet());
            var ends = consumer.endOffsets(leaders.keySet());
            while (ends.entrySet().stream().anyMatch(end -> consumer.position(end.getKey()) < end.getValue())) {
                for (var record : consumer.poll(Duration.ofMillis(200))) {
                    var headers = new HashMap<String, String>();
                    record.headers().forEach(it -> headers.put(it.key(), new String(it.value(), StandardCharsets.UTF_8)));
                    var hash = Utils.toPositive(Utils.murmur2(record.key().getBytes(StandardCharsets.UTF_8)));
                    System.out.println(json.writeValueAsString(Map.of(
                            "key", record.key(),
                            "value", record.value(),
                            "headers", headers,
                            "partition", record.partition(),
                            "partition_of_key", hash % PARTITIONS,
                            "leader", leaders.get(new TopicPartition(NAME, record.partition())))));
                }
            }
        }
    }
}
