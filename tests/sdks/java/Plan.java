import java.io.BufferedReader;
import java.io.FileInputStream;
import java.io.InputStream;
import java.io.InputStreamReader;
import java.security.KeyStore;
import java.security.cert.CertificateFactory;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.TimeUnit;
import javax.net.ssl.SSLContext;
import javax.net.ssl.SSLSocketFactory;
import javax.net.ssl.TrustManagerFactory;

/** What the test gives on standard input, a line each: the file of the node's CA, a broker's login, its password. */
record Plan(SSLSocketFactory tls, String login, String password) {
    /** More than one TLS record, one read and one write of the node hold. */
    static final int LARGE_BYTES = 200_000;

    static final int TIMEOUT_S = 60;

    /** What is done with each address. */
    interface Exchange {
        void run(Plan plan, String address) throws Exception;
    }

    /** Prints each address that has worked. Exits, because a client that has failed keeps its threads. */
    static void carryOut(String[] addresses, Exchange exchange) {
        try {
            var lines = new BufferedReader(new InputStreamReader(System.in));
            var plan = new Plan(trusting(lines.readLine()), lines.readLine(), lines.readLine());
            for (String address : addresses) {
                exchange.run(plan, address);
                System.out.println(address);
            }
        } catch (Exception | AssertionError failure) {
            failure.printStackTrace();
            System.exit(1);
        }
        System.exit(0);
    }

    /** Takes the next message, which the client's callback has put into words. */
    static void expect(BlockingQueue<String> received, String expected) throws InterruptedException {
        String got = received.poll(TIMEOUT_S, TimeUnit.SECONDS);
        if (!expected.equals(got)) {
            throw new AssertionError("expected " + expected + ", got " + got);
        }
    }

    private static SSLSocketFactory trusting(String file) throws Exception {
        var store = KeyStore.getInstance(KeyStore.getDefaultType());
        store.load(null);
        try (InputStream pem = new FileInputStream(file)) {
            store.setCertificateEntry("node", CertificateFactory.getInstance("X.509").generateCertificate(pem));
        }
        var trust = TrustManagerFactory.getInstance(TrustManagerFactory.getDefaultAlgorithm());
        trust.init(store);
        var context = SSLContext.getInstance("TLS");
        context.init(null, trust.getTrustManagers(), null);
        return context.getSocketFactory();
    }
}
