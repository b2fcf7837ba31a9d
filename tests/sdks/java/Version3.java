import java.util.concurrent.LinkedBlockingQueue;
import org.eclipse.paho.client.mqttv3.IMqttDeliveryToken;
import org.eclipse.paho.client.mqttv3.MqttCallback;
import org.eclipse.paho.client.mqttv3.MqttClient;
import org.eclipse.paho.client.mqttv3.MqttConnectOptions;
import org.eclipse.paho.client.mqttv3.MqttException;
import org.eclipse.paho.client.mqttv3.MqttMessage;
import org.eclipse.paho.client.mqttv3.persist.MemoryPersistence;

/** MQTT 3.1.1 at each address among the arguments: a retained message, each QoS, a large message. */
public class Version3 {
    public static void main(String[] addresses) {
        Plan.carryOut(addresses, Version3::exchange);
    }

    private static MqttClient connect(Plan plan, String address, String name) throws MqttException {
        var options = new MqttConnectOptions();
        // Otherwise a failure would be hidden by a second try with MQTT 3.1.
        options.setMqttVersion(MqttConnectOptions.MQTT_VERSION_3_1_1);
        options.setUserName(plan.login());
        options.setPassword(plan.password().toCharArray());
        if (!address.startsWith("ws:")) {
            options.setSocketFactory(plan.tls());
        }
        var client = new MqttClient(address, name, new MemoryPersistence());
        client.setTimeToWait(Plan.TIMEOUT_S * 1000L);
        client.connect(options);
        return client;
    }

    private static void exchange(Plan plan, String address) throws Exception {
        String topic = address.split(":")[0];
        var writer = connect(plan, address, topic + "-writer");
        writer.publish(topic, new byte[7], 1, true);

        var reader = connect(plan, address, topic + "-reader");
        var received = new LinkedBlockingQueue<String>();
        // Not a listener of the subscription: Paho sets that after the SUBACK, and may miss the retained message.
        reader.setCallback(new MqttCallback() {
            public void messageArrived(String name, MqttMessage message) {
                int bytes = message.getPayload().length;
                received.add(name + " " + message.getQos() + " " + message.isRetained() + " " + bytes);
            }

            public void connectionLost(Throwable cause) {
                received.add("lost: " + cause);
            }

            public void deliveryComplete(IMqttDeliveryToken token) {}
        });
        reader.subscribe(topic, 2);
        Plan.expect(received, topic + " 1 true 7");
        for (int qos = 0; qos <= 2; qos++) {
            for (int bytes : new int[] {1, Plan.LARGE_BYTES}) {
                writer.publish(topic, new byte[bytes], qos, false);
                Plan.expect(received, topic + " " + qos + " false " + bytes);
            }
        }
        reader.disconnect();
        writer.disconnect();
    }
}
