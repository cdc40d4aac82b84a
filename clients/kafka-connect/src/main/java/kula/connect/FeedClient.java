package kula.connect;

import java.io.IOException;
import java.io.InputStream;
import java.net.URI;
import java.net.URLEncoder;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.security.GeneralSecurityException;
import java.security.KeyStore;
import java.security.cert.Certificate;
import java.security.cert.CertificateException;
import java.security.cert.CertificateFactory;
import java.time.Duration;
import java.util.Base64;
import java.util.Map;
import javax.net.ssl.SSLContext;
import javax.net.ssl.TrustManagerFactory;
import org.apache.kafka.connect.errors.DataException;

/** Opens feeds over HTTP. */
final class FeedClient {
    /** The feed's contract: a node that is silent for this long is gone. */
    static final Duration SILENCE = Duration.ofSeconds(10);
    private static final long RETRY_AFTER_MAX_S = 30;

    private final Settings settings;
    private final Duration silence;
    private final HttpClient http;

    FeedClient(Settings settings, Duration silence) {
        this.settings = settings;
        this.silence = silence;
        HttpClient.Builder builder = HttpClient.newBuilder().version(HttpClient.Version.HTTP_1_1).connectTimeout(silence);
        http = (settings.caFile == null ? builder : builder.sslContext(trusting(settings.caFile))).build();
    }

    EventStream open(URI node, TokenRange range, Offset from) throws IOException, InterruptedException {
        if (settings.stateTable != null) {
            requireStrictState(node);
        }
        String query = "first-token=" + range.first() + "&last-token=" + range.last() + "&local=" + settings.local
                // Nodes of 0.3.0 refuse this parameter, whatever its value.
                + (settings.skipsUnreadable ? "&skip-unreadable=true" : "")
                + (from.cursor() == null ? "&snapshot=" + from.inSnapshot() : "&cursor=" + encode(from.cursor()));
        return get(node, "/changes/" + encode(settings.keyspace) + "/" + encode(settings.table) + "?" + query);
    }

    /** CQL does not show a keyspace's mode, so {@link StateTable} cannot check it. */
    private void requireStrictState(URI node) throws IOException, InterruptedException {
        String keyspace = settings.stateTable.split("\\.")[0];
        try (EventStream body = get(node, "/v1/keyspaces/" + keyspace)) {
            Object mode = objectOrEmpty(body.firstLine()).get("mode");
            if (mode == null) {
                throw new IOException("the answer lacks the mode of the keyspace " + keyspace);
            }
            if (!mode.equals("strict")) {
                throw new Settings.Invalid(Settings.STATE_TABLE, "the keyspace " + keyspace + " is " + mode
                        + ", so a read could miss a row that was sent, and the topic its delete. Use a table in a strict keyspace");
            }
        } catch (Refusal refusal) {
            throw refusal.status == 404 ? new Settings.Invalid(Settings.STATE_TABLE, refusal.getMessage()) : refusal;
        }
    }

    private EventStream get(URI node, String path) throws IOException, InterruptedException {
        HttpRequest.Builder request = HttpRequest.newBuilder(URI.create(node + path)).timeout(silence);
        if (settings.user != null) {
            byte[] login = (settings.user + ":" + settings.password.value()).getBytes(StandardCharsets.UTF_8);
            request.header("Authorization", "Basic " + Base64.getEncoder().encodeToString(login));
        }
        var response = http.send(request.build(), HttpResponse.BodyHandlers.ofPublisher());
        EventStream stream = new EventStream(silence);
        response.body().subscribe(stream);
        if (response.statusCode() == 200) {
            return stream;
        }
        try (stream) {
            long seconds = response.headers().firstValue("Retry-After").filter(s -> s.matches("\\d{1,9}")).map(Long::valueOf).orElse(0L);
            throw new Refusal(node, response.statusCode(), objectOrEmpty(stream.firstLine()), Math.min(seconds, RETRY_AFTER_MAX_S) * 1000);
        }
    }

    /** Whether the node's certificate was refused, which waiting does not cure. */
    static boolean isDistrust(Throwable error) {
        return error != null && (error instanceof CertificateException || isDistrust(error.getCause()));
    }

    private static Map<String, Object> objectOrEmpty(String body) {
        try {
            return Json.parseObject(body);
        } catch (DataException notOfKula) {
            return Map.of();
        }
    }

    private static String encode(String text) {
        return URLEncoder.encode(text, StandardCharsets.UTF_8).replace("+", "%20");
    }

    static SSLContext trusting(String file) {
        try (InputStream in = Files.newInputStream(Path.of(file))) {
            KeyStore store = KeyStore.getInstance(KeyStore.getDefaultType());
            store.load(null, null);
            for (Certificate authority : CertificateFactory.getInstance("X.509").generateCertificates(in)) {
                store.setCertificateEntry("ca" + store.size(), authority);
            }
            if (store.size() == 0) {
                throw new CertificateException("it has no certificate");
            }
            TrustManagerFactory trust = TrustManagerFactory.getInstance(TrustManagerFactory.getDefaultAlgorithm());
            trust.init(store);
            SSLContext context = SSLContext.getInstance("TLS");
            context.init(null, trust.getTrustManagers(), null);
            return context;
        } catch (IOException | GeneralSecurityException e) {
            throw new Settings.Invalid(Settings.CA, "cannot use " + file + ": " + e);
        }
    }
}
