import com.datastax.oss.driver.api.core.CqlSession;
import com.datastax.oss.driver.api.core.CqlSessionBuilder;
import com.datastax.oss.driver.api.core.config.DefaultDriverOption;
import com.datastax.oss.driver.api.core.config.DriverConfigLoader;
import com.datastax.oss.driver.api.core.cql.*;
import com.datastax.oss.driver.api.core.data.*;
import com.datastax.oss.driver.api.core.metadata.Node;
import com.datastax.oss.driver.api.core.metadata.schema.*;
import com.datastax.oss.driver.api.core.servererrors.UnauthorizedException;
import com.datastax.oss.driver.api.core.type.DataTypes;
import java.math.*;
import java.net.*;
import java.nio.ByteBuffer;
import java.nio.file.*;
import java.security.KeyStore;
import java.security.cert.CertificateFactory;
import java.time.*;
import java.util.*;
import java.util.concurrent.*;
import java.util.concurrent.atomic.*;
import java.util.stream.IntStream;
import javax.net.ssl.*;

/** The Java driver 4 (protocol 5) goes through the scenario of ../README.md. */
public class Scenario {
    static CqlSession session;

    static void same(Object found, Object expected) {
        if (!Objects.equals(found, expected)) throw new AssertionError(found + ", expected " + expected);
    }

    static KeyspaceMetadata shop() {
        return session.getMetadata().getKeyspace("shop").orElseThrow();
    }

    static void schema() throws Exception {
        same(session.getMetadata().getNodes().size(), 3);
        for (String statement : Files.readString(Path.of("schema.cql")).split(";\n")) {
            same(session.execute(statement).getExecutionInfo().isSchemaInAgreement(), true);
        }
        TableMetadata orders = shop().getTable("orders").orElseThrow();
        same(List.copyOf(orders.getClusteringColumns().values()), List.of(ClusteringOrder.DESC));
    }

    static void types() throws Exception {
        Map<String, Object> values = new LinkedHashMap<>();
        values.put("a_ascii", "plain");
        values.put("a_bigint", -9_000_000_000L);
        values.put("a_blob", ByteBuffer.wrap(new byte[] {0, -1}));
        values.put("a_boolean", true);
        values.put("a_date", LocalDate.of(2024, 2, 29));
        values.put("a_decimal", new BigDecimal("12.50"));
        values.put("a_double", 0.1);
        values.put("a_duration", CqlDuration.newInstance(1, 2, 3));
        values.put("a_float", 1.5f);
        values.put("a_inet", InetAddress.getByName("10.0.0.1"));
        values.put("a_smallint", (short) -300);
        values.put("a_text", "grüße");
        values.put("a_time", LocalTime.of(1, 2, 3));
        values.put("a_timestamp", Instant.parse("2024-02-29T12:00:00Z"));
        values.put("a_timeuuid", UUID.fromString("50554d6e-29bb-11e5-b345-feff819cdc9f"));
        values.put("a_tinyint", (byte) -7);
        values.put("a_uuid", UUID.fromString("123e4567-e89b-42d3-a456-426614174000"));
        values.put("a_varint", BigInteger.TWO.pow(64));
        values.put("a_list", List.of(3, 1, 3));
        values.put("a_set", Set.of("a", "b"));
        values.put("a_map", Map.of("x", 1, "y", 2));
        values.put("a_tuple", DataTypes.tupleOf(DataTypes.INT, DataTypes.TEXT).newValue(1, "one"));
        values.put("a_user", shop().getUserDefinedType("address").orElseThrow().newValue("High St", 12345));
        values.put("a_nested", Map.of("n", List.of(1, 2)));
        values.put("a_vector", CqlVector.newInstance(0.5f, -2f));
        String insert = "INSERT INTO shop.types (id, %s) VALUES (2%s)"
                .formatted(String.join(", ", values.keySet()), ", ?".repeat(values.size()));
        session.execute(session.prepare(insert).bind(values.values().toArray()));
        for (int id = 1; id <= 2; id++) {
            Row row = session.execute("SELECT * FROM shop.types WHERE id = ?", id).one();
            values.forEach((name, value) -> same(row.getObject(name), value));
        }
    }

    static void batchesAndPages() {
        PreparedStatement insert = session.prepare("INSERT INTO shop.orders (customer, item, note) VALUES (?, ?, 'new')");
        List<Integer> items = IntStream.range(0, 25).mapToObj(item -> 24 - item).toList();
        BatchStatementBuilder batch = BatchStatement.builder(BatchType.LOGGED).addStatement(insert.bind("bob", 1));
        items.forEach(item -> batch.addStatement(insert.bind("ann", item)));
        session.execute(batch.build());
        String select = "SELECT item FROM shop.orders WHERE customer = :customer";
        ResultSet rows = session.execute(SimpleStatement.newInstance(select, Map.of("customer", "ann")).setPageSize(10));
        same(rows.getAvailableWithoutFetching(), 10);
        same(rows.map(row -> row.getInt("item")).all(), items);
        ResultSet rare = session.execute("SELECT a FROM placed.events WHERE p = 1 AND kind = 'rare' ALLOW FILTERING");
        same(rare.getAvailableWithoutFetching(), 2);
    }

    static void alter() {
        BoundStatement select = session.prepare("SELECT * FROM shop.orders WHERE customer = ?").bind("bob");
        same(session.execute(select).getColumnDefinitions().size(), 3);
        session.execute("ALTER TABLE shop.orders ADD amount int");
        session.execute("UPDATE shop.orders SET amount = 7 WHERE customer = 'bob' AND item = 1");
        for (Node node : session.getMetadata().getNodes().values()) {
            same(session.execute(select.setNode(node)).one().getInt("amount"), 7);
        }
    }

    static void counters() {
        PreparedStatement add = session.prepare("UPDATE shop.visits SET n = n + ? WHERE page = ?");
        session.execute(BatchStatement.newInstance(BatchType.COUNTER, add.bind(5L, "home"), add.bind(-2L, "home")));
        same(session.execute("SELECT n FROM shop.visits").one().getLong(0), 3L);
    }

    /** The first trace stores the keyspace system_traces, which a new session must then find once. */
    static void tracing() throws Exception {
        ResultSet traced = session.execute(SimpleStatement.newInstance("SELECT n FROM shop.visits").setTracing(true));
        same(traced.getExecutionInfo().getQueryTrace().getEvents().isEmpty(), false);
        try (CqlSession later = connect(null, "none")) {
            for (String name : List.of("shop", "system_traces")) same(later.getMetadata().getKeyspace(name).isPresent(), true);
        }
    }

    static void roles() {
        try {
            session.execute("TRUNCATE placed.owners");
        } catch (UnauthorizedException expected) {
            return;
        }
        throw new AssertionError("the role may truncate placed.owners");
    }

    static void owners() {
        PreparedStatement select = session.prepare("SELECT value FROM placed.owners WHERE key = ?");
        for (int key = 0; key < 20; key++) {
            ResultSet rows = session.execute(select.bind(ByteBuffer.wrap(("k" + key).getBytes())));
            String owner = new String(ByteUtils.getArray(rows.one().getByteBuffer("value")));
            same(rows.getExecutionInfo().getCoordinator().getEndPoint().resolve(), new InetSocketAddress(owner, 9042));
        }
    }

    static void nodeLoss() throws Exception {
        PreparedStatement insert = session.prepare("INSERT INTO shop.load (id) VALUES (?)");
        AtomicInteger written = new AtomicInteger();
        AtomicBoolean stop = new AtomicBoolean();
        Runnable write = () -> {
            while (!stop.get()) session.execute(insert.bind(written.incrementAndGet()).setIdempotent(true));
        };
        CompletableFuture<?>[] writers = new CompletableFuture<?>[8];
        Arrays.setAll(writers, index -> CompletableFuture.runAsync(write, task -> new Thread(task).start()));
        Future<?> failure = CompletableFuture.anyOf(writers);
        while (written.get() < 200 && !failure.isDone()) Thread.sleep(5);
        same(new ProcessBuilder("sh", "-c", System.getenv("KILL_NODE")).inheritIO().start().waitFor(), 0);
        for (int goal = written.get() + 200; written.get() < goal && !failure.isDone(); ) Thread.sleep(5);
        stop.set(true);
        CompletableFuture.allOf(writers).join();
        same(session.execute("SELECT count(*) FROM shop.load").one().getLong(0), (long) written.get());
    }

    interface Step {
        void run() throws Exception;
    }

    static void run(String name, Step step) throws Exception {
        step.run();
        System.out.println("ok " + name);
    }

    static CqlSessionBuilder secured(CqlSessionBuilder builder, String authority) throws Exception {
        if (authority == null) return builder;
        KeyStore trusted = KeyStore.getInstance(KeyStore.getDefaultType());
        trusted.load(null);
        var file = Files.newInputStream(Path.of(authority));
        trusted.setCertificateEntry("kula", CertificateFactory.getInstance("X.509").generateCertificate(file));
        TrustManagerFactory trust = TrustManagerFactory.getInstance(TrustManagerFactory.getDefaultAlgorithm());
        trust.init(trusted);
        SSLContext context = SSLContext.getInstance("TLS");
        context.init(null, trust.getTrustManagers(), null);
        return builder.withSslContext(context).withAuthCredentials(System.getenv("ROLE"), System.getenv("PASSWORD"));
    }

    static CqlSession connect(String version, String compression) throws Exception {
        Duration timeout = Duration.ofSeconds(30);
        DriverConfigLoader config = DriverConfigLoader.programmaticBuilder()
                .withString(DefaultDriverOption.REQUEST_CONSISTENCY, "QUORUM")
                .withString(DefaultDriverOption.PROTOCOL_COMPRESSION, compression)
                .withString(DefaultDriverOption.PROTOCOL_VERSION, version)
                .withInt(DefaultDriverOption.NETTY_IO_SHUTDOWN_QUIET_PERIOD, 0)
                .withInt(DefaultDriverOption.NETTY_ADMIN_SHUTDOWN_QUIET_PERIOD, 0)
                .withDuration(DefaultDriverOption.REQUEST_TIMEOUT, timeout)
                .withDuration(DefaultDriverOption.CONNECTION_CONNECT_TIMEOUT, timeout)
                .withDuration(DefaultDriverOption.CONNECTION_SET_KEYSPACE_TIMEOUT, timeout)
                .withDuration(DefaultDriverOption.CONTROL_CONNECTION_TIMEOUT, timeout)
                .withDuration(DefaultDriverOption.CONNECTION_INIT_QUERY_TIMEOUT, timeout)
                .withDuration(DefaultDriverOption.METADATA_SCHEMA_REQUEST_TIMEOUT, timeout)
                .withDuration(DefaultDriverOption.METADATA_SCHEMA_WINDOW, Duration.ofMillis(50))
                // Trino sets this empty list, which makes the driver read the system keyspaces too.
                .withStringList(DefaultDriverOption.METADATA_SCHEMA_REFRESHED_KEYSPACES, List.of())
                .build();
        return secured(CqlSession.builder(), System.getenv("CA"))
                .addContactPoint(new InetSocketAddress(System.getenv("CONTACT"), 9042))
                .withLocalDatacenter("dc1")
                .withConfigLoader(config)
                .build();
    }

    /** Sends and receives a text of several segments in each other framing. */
    static void framings() throws Exception {
        String text = "kula ".repeat(60_000);
        for (String framing : new String[] {"V4 none", "V4 lz4", "V4 snappy", "V5 lz4"}) {
            try (CqlSession other = connect(framing.split(" ")[0], framing.split(" ")[1])) {
                String echoed = other.execute("SELECT (text) ? FROM system.local", text).one().getString(0);
                if (!text.equals(echoed)) throw new AssertionError(framing);
            }
        }
    }

    public static void main(String[] arguments) throws Exception {
        String authority = System.getenv("CA");
        framings();
        // Without a version the driver negotiates one.
        try (CqlSession opened = connect(null, "none")) {
            session = opened;
            run("schema", Scenario::schema);
            run("types", Scenario::types);
            run("batches and pages", Scenario::batchesAndPages);
            run("alter", Scenario::alter);
            run("counters", Scenario::counters);
            if (authority != null) run("roles", Scenario::roles);
            else run("tracing", Scenario::tracing);
            run("owners", Scenario::owners);
            run("node loss", Scenario::nodeLoss);
        }
    }
}
