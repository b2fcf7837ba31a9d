import java.nio.charset.StandardCharsets;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.atomic.AtomicInteger;
import org.eclipse.paho.mqttv5.client.IMqttToken;
import org.eclipse.paho.mqttv5.client.MqttAsyncClient;
import org.eclipse.paho.mqttv5.client.MqttCallback;
import org.eclipse.paho.mqttv5.client.MqttConnectionOptions;
import org.eclipse.paho.mqttv5.client.MqttDisconnectResponse;
import org.eclipse.paho.mqttv5.client.persist.MemoryPersistence;
import org.eclipse.paho.mqttv5.common.MqttException;
import org.eclipse.paho.mqttv5.common.MqttMessage;
import org.eclipse.paho.mqttv5.common.packet.MqttProperties;

/**
 * Publishes in a persistent session, with the library's automatic topic aliases and reconnects. Ends once it has
 * reconnected and 100 further messages are acknowledged.
 */
public class Drained implements MqttCallback {
    private final AtomicInteger connections = new AtomicInteger();
    private final AtomicInteger acknowledged = new AtomicInteger();
    private final LinkedBlockingQueue<String> result = new LinkedBlockingQueue<>();

    public static void main(String[] addresses) {
        Plan.carryOut(addresses, (plan, address) -> new Drained().publish(plan, address));
    }

    private void publish(Plan plan, String address) throws Exception {
        var options = new MqttConnectionOptions();
        options.setUserName(plan.login());
        options.setPassword(plan.password().getBytes(StandardCharsets.UTF_8));
        options.setSocketFactory(plan.tls());
        options.setCleanStart(false);
        options.setSessionExpiryInterval(3600L);
        options.setAutomaticReconnect(true);
        var client = new MqttAsyncClient(address, "meter", new MemoryPersistence());
        client.setCallback(this);
        client.connect(options).waitForCompletion(Plan.TIMEOUT_S * 1000L);
        // Bursts, so that messages are in flight whenever the connection ends.
        for (int burst = 0; burst < Plan.TIMEOUT_S * 500 && result.isEmpty(); burst++) {
            try {
                for (int number = 0; number < 5; number++) {
                    client.publish("readings", new byte[1], 1, true);
                }
            } catch (MqttException offlineOrFull) {
                // The application would buffer the reading.
            }
            Thread.sleep(2);
        }
        Plan.expect(result, "works after 2 connections");
    }

    @Override
    public void connectComplete(boolean isReconnect, String address) {
        connections.incrementAndGet();
    }

    @Override
    public void deliveryComplete(IMqttToken token) {
        int[] codes = token.getReasonCodes();
        boolean isAccepted = codes == null || codes.length == 0 || codes[0] < 0x80;
        if (connections.get() > 1 && isAccepted && acknowledged.incrementAndGet() == 100) {
            result.add("works after " + connections.get() + " connections");
        }
    }

    @Override
    public void disconnected(MqttDisconnectResponse response) {}

    @Override
    public void mqttErrorOccurred(MqttException error) {}

    @Override
    public void messageArrived(String topic, MqttMessage message) {}

    @Override
    public void authPacketArrived(int reason, MqttProperties properties) {}
}
