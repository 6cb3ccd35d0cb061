import java.io.BufferedReader;
import java.io.FileInputStream;
import java.io.FileOutputStream;
import java.io.IOException;
import java.io.InputStreamReader;
import java.security.KeyStore;
import java.security.cert.CertificateException;
import java.security.cert.CertificateFactory;
import java.security.cert.X509Certificate;
import javax.net.ssl.SSLContext;
import javax.net.ssl.SSLException;
import javax.net.ssl.SSLParameters;
import javax.net.ssl.SSLSocket;
import javax.net.ssl.TrustManager;
import javax.net.ssl.TrustManagerFactory;
import javax.net.ssl.X509TrustManager;

/** Answers each line of its input, a command with tab-separated arguments, with Java's decision: true or false. */
public class TlsPeer {
    public static void main(String[] arguments) throws Exception {
        BufferedReader input = new BufferedReader(new InputStreamReader(System.in));
        for (String line; (line = input.readLine()) != null; ) {
            String[] words = line.split("\t");
            try {
                switch (words[0]) {
                    case "server" -> connect(words[1], words[2], Integer.parseInt(words[3]));
                    case "client" -> ((X509TrustManager) trust(words[1])[0]).checkClientTrusted(read(words[2]), "EC");
                    default -> convert(words[1], words[2].toCharArray(), words[3], words[4], words[5].toCharArray());
                }
                System.out.println(true);
            } catch (SSLException | CertificateException refused) {
                System.out.println(false);
            }
        }
    }

    static void connect(String trusted, String host, int port) throws Exception {
        SSLContext context = SSLContext.getInstance("TLS");
        context.init(null, trust(trusted), null);
        try (SSLSocket socket = (SSLSocket) context.getSocketFactory().createSocket(host, port)) {
            SSLParameters parameters = socket.getSSLParameters();
            parameters.setEndpointIdentificationAlgorithm("https");
            socket.setSSLParameters(parameters);
            socket.startHandshake();
        }
    }

    /** Copies the key entry of a PKCS12 store to a store of this type, and gives the key its own password. */
    static void convert(String from, char[] password, String type, String to, char[] keyPassword) throws Exception {
        KeyStore source = KeyStore.getInstance("PKCS12"), target = KeyStore.getInstance(type);
        source.load(new FileInputStream(from), password);
        target.load(null, null);
        String alias = source.aliases().nextElement();
        target.setKeyEntry(alias, source.getKey(alias, password), keyPassword, source.getCertificateChain(alias));
        try (FileOutputStream output = new FileOutputStream(to)) {
            target.store(output, password);
        }
    }

    static TrustManager[] trust(String file) throws Exception {
        KeyStore store = KeyStore.getInstance("PKCS12");
        store.load(null, null);
        for (X509Certificate certificate : read(file)) {
            store.setCertificateEntry("entry" + store.size(), certificate);
        }
        TrustManagerFactory factory = TrustManagerFactory.getInstance("PKIX");
        factory.init(store);
        return factory.getTrustManagers();
    }

    static X509Certificate[] read(String file) throws IOException, CertificateException {
        try (FileInputStream input = new FileInputStream(file)) {
            return CertificateFactory.getInstance("X.509").generateCertificates(input).toArray(X509Certificate[]::new);
        }
    }
}
