import java.nio.charset.StandardCharsets;
import java.util.List;
import java.util.concurrent.LinkedBlockingQueue;
import org.eclipse.paho.mqttv5.client.IMqttMessageListener;
import org.eclipse.paho.mqttv5.client.MqttAsyncClient;
import org.eclipse.paho.mqttv5.client.MqttConnectionOptions;
import org.eclipse.paho.mqttv5.client.persist.MemoryPersistence;
import org.eclipse.paho.mqttv5.common.MqttException;
import org.eclipse.paho.mqttv5.common.MqttMessage;
import org.eclipse.paho.mqttv5.common.MqttSubscription;
import org.eclipse.paho.mqttv5.common.packet.MqttProperties;
import org.eclipse.paho.mqttv5.common.packet.UserProperty;

/** MQTT 5 at each address among the arguments: a retained message, each QoS, a large message, all with properties. */
public class Version5 {
    private static final long TIMEOUT_MS = Plan.TIMEOUT_S * 1000L;

    public static void main(String[] addresses) {
        Plan.carryOut(addresses, Version5::exchange);
    }

    private static MqttAsyncClient connect(Plan plan, String address, String name) throws MqttException {
        var options = new MqttConnectionOptions();
        options.setUserName(plan.login());
        options.setPassword(plan.password().getBytes(StandardCharsets.UTF_8));
        if (!address.startsWith("ws:")) {
            options.setSocketFactory(plan.tls());
        }
        var client = new MqttAsyncClient(address, name, new MemoryPersistence());
        client.connect(options).waitForCompletion(TIMEOUT_MS);
        return client;
    }

    private static void publish(MqttAsyncClient client, String topic, int bytes, int qos, boolean retain)
            throws MqttException {
        var properties = new MqttProperties();
        properties.setResponseTopic("answers");
        properties.setUserProperties(List.of(new UserProperty("unit", "K")));
        client.publish(topic, new MqttMessage(new byte[bytes], qos, retain, properties)).waitForCompletion(TIMEOUT_MS);
    }

    private static String describe(String topic, MqttMessage message) {
        var properties = message.getProperties();
        return topic + " " + message.getQos() + " " + message.isRetained() + " " + message.getPayload().length + " "
            + properties.getResponseTopic() + " " + properties.getUserProperties().get(0).getValue();
    }

    private static void exchange(Plan plan, String address) throws Exception {
        String topic = address.split(":")[0];
        var writer = connect(plan, address, topic + "-writer");
        publish(writer, topic, 7, 1, true);

        var reader = connect(plan, address, topic + "-reader");
        var received = new LinkedBlockingQueue<String>();
        IMqttMessageListener listener = (name, message) -> received.add(describe(name, message));
        // The library finds the listener by this identifier, which the node sends back with each message.
        var subscription = new MqttProperties();
        subscription.setSubscriptionIdentifier(9);
        subscription.setSubscriptionIdentifiers(List.of(9));
        reader.subscribe(new MqttSubscription(topic, 2), null, null, listener, subscription).waitForCompletion(TIMEOUT_MS);
        Plan.expect(received, topic + " 1 true 7 answers K");
        for (int qos = 0; qos <= 2; qos++) {
            for (int bytes : new int[] {1, Plan.LARGE_BYTES}) {
                publish(writer, topic, bytes, qos, false);
                Plan.expect(received, topic + " " + qos + " false " + bytes + " answers K");
            }
        }
        reader.disconnect().waitForCompletion(TIMEOUT_MS);
        writer.disconnect().waitForCompletion(TIMEOUT_MS);
    }
}
