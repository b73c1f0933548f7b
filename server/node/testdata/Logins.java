import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.io.StringReader;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.security.KeyFactory;
import java.security.KeyStore;
import java.security.cert.Certificate;
import java.security.cert.CertificateFactory;
import java.security.spec.PKCS8EncodedKeySpec;
import java.time.Duration;
import java.util.Properties;
import javax.crypto.spec.SecretKeySpec;
import org.apache.kafka.clients.admin.Admin;

/**
 * Writes stores and logs in to Kafka for TestCompanyKafka. Each line of the input has the properties of one task, separated by tabs. Those that start
 * with -D are system properties for that task. Each line of the output is "ok" or an error.
 */
public class Logins {
    public static void main(String[] args) throws Exception {
        var lines = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        for (String line = lines.readLine(); line != null; line = lines.readLine()) {
            var task = new Properties();
            task.load(new StringReader(line.replace('\t', '\n')));
            var flags = task.stringPropertyNames().stream().filter(name -> name.startsWith("-D")).toList();
            flags.forEach(flag -> System.setProperty(flag.substring(2), (String) task.remove(flag)));
            try {
                if (task.containsKey("store")) {
                    writeStore(task);
                } else {
                    logIn(task);
                }
                System.out.println("ok");
            } catch (Exception e) {
                var text = new StringBuilder();
                for (Throwable cause = e; cause != null; cause = cause.getCause()) {
                    text.append(cause).append(' ');
                }
                System.out.println(text.toString().replace('\n', ' '));
            }
            flags.forEach(flag -> System.clearProperty(flag.substring(2)));
        }
    }

    static void logIn(Properties task) throws Exception {
        var admin = Admin.create(task);
        try {
            admin.describeCluster().clusterId().get();
        } finally {
            admin.close(Duration.ZERO);
        }
    }

    /** An entry is the word "secret", or a file of certificates. If there is also NAME.key, it is a key entry. */
    static void writeStore(Properties task) throws Exception {
        var store = KeyStore.getInstance(task.getProperty("type"));
        store.load(null, null);
        char[] keyPassword = task.getProperty("keyPassword").toCharArray();
        for (String name : task.getProperty("entries").split(" ")) {
            if (name.equals("secret")) {
                store.setKeyEntry(name, new SecretKeySpec(new byte[16], "AES"), keyPassword, null);
                continue;
            }
            try (var in = Files.newInputStream(Path.of(name))) {
                var chain = CertificateFactory.getInstance("X.509").generateCertificates(in).toArray(new Certificate[0]);
                var keyFile = Path.of(name + ".key");
                if (Files.exists(keyFile)) {
                    var key = KeyFactory.getInstance("EC").generatePrivate(new PKCS8EncodedKeySpec(Files.readAllBytes(keyFile)));
                    store.setKeyEntry(name, key, keyPassword, chain);
                } else {
                    store.setCertificateEntry(name, chain[0]);
                }
            }
        }
        try (var out = Files.newOutputStream(Path.of(task.getProperty("store")))) {
            store.store(out, task.getProperty("password").toCharArray());
        }
    }
}
