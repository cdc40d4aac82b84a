import com.datastax.oss.driver.api.core.CqlSession;
import com.datastax.oss.driver.api.core.DefaultConsistencyLevel;
import com.datastax.oss.driver.api.core.cql.*;
import com.datastax.spark.connector.cql.CassandraConnector;
import java.time.Duration;
import java.util.*;
import java.util.stream.IntStream;
import org.apache.spark.sql.Dataset;
import org.apache.spark.sql.SparkSession;

/** A local Spark splits a table by the nodes' estimates, and copies it with the write time and TTL of each row. */
public class Copy {
    static final String KEYSPACE = "application_spark";
    static final int ROWS = 2_000;
    /** The table has 20 MB, so splits of 1 MB outnumber those that the connector makes without estimates. */
    static final int BODY_BYTES = 10_000;
    static final long WRITE_TIME_FIRST = 1_600_000_000_000_000L;
    static final int TTL_FIRST = 100_000;
    /** The difference between the TTLs of two rows exceeds the duration of a run. */
    static final int TTL_STEP = 10_000;
    /** Cassandra refreshes its estimates every five minutes. */
    static final Duration ESTIMATES_WAIT_MAX = Duration.ofMinutes(6);

    static CqlSession session;
    static SparkSession spark;

    static void same(Object found, Object expected) {
        if (!Objects.equals(found, expected)) throw new AssertionError(found + ", expected " + expected);
    }

    static ResultSet execute(String statement) {
        return session.execute(SimpleStatement.newInstance(statement).setConsistencyLevel(DefaultConsistencyLevel.QUORUM));
    }

    /** Random letters keep the size of the table independent of compression. */
    static String body(int id) {
        return new Random(id).ints(BODY_BYTES, '!', '~')
                .collect(StringBuilder::new, StringBuilder::appendCodePoint, StringBuilder::append).toString();
    }

    static Dataset<org.apache.spark.sql.Row> read(String table, Map<String, String> options) {
        return spark.read().format("org.apache.spark.sql.cassandra")
                .option("keyspace", KEYSPACE).option("table", table).options(options).load();
    }

    static void fill() {
        execute("DROP KEYSPACE IF EXISTS " + KEYSPACE);
        execute("CREATE KEYSPACE %s WITH replication = {'class': 'SimpleStrategy', 'replication_factor': %s}"
                .formatted(KEYSPACE, System.getenv("REPLICAS")));
        for (String table : List.of("original", "copy")) {
            execute("CREATE TABLE %s.%s (id int PRIMARY KEY, kind int, body text)".formatted(KEYSPACE, table));
        }
        PreparedStatement insert = session.prepare(
                "INSERT INTO %s.original (id, kind, body) VALUES (?, ?, ?) USING TIMESTAMP ? AND TTL ?".formatted(KEYSPACE));
        for (int id = 0; id < ROWS; id++) {
            session.execute(insert.bind(id, id % 100, body(id), WRITE_TIME_FIRST + id, TTL_FIRST + id * TTL_STEP)
                    .setConsistencyLevel(DefaultConsistencyLevel.ALL));
        }
        // The index comes last because its build flushes the table, and Cassandra estimates only flushed rows.
        execute("CREATE INDEX ON %s.original (kind)".formatted(KEYSPACE));
    }

    static long estimatedBytes() {
        String query = "SELECT partitions_count, mean_partition_size FROM system.size_estimates"
                + " WHERE keyspace_name = '%s' AND table_name = 'original'".formatted(KEYSPACE);
        return session.execute(query).all().stream().mapToLong(range -> range.getLong(0) * range.getLong(1)).sum();
    }

    static void splits() throws InterruptedException {
        long deadline = System.nanoTime() + ESTIMATES_WAIT_MAX.toNanos();
        while (estimatedBytes() == 0) {
            if (System.nanoTime() > deadline) throw new AssertionError("system.size_estimates shows an empty table");
            Thread.sleep(1_000);
        }
        var small = read("original", Map.of("spark.cassandra.input.split.sizeInMB", "1"));
        int smallCount = small.rdd().getNumPartitions();
        int largeCount = read("original", Map.of()).rdd().getNumPartitions();
        System.out.printf("%d splits of 1 MB, %d of the default size%n", smallCount, largeCount);
        same(smallCount > largeCount, true);
        same(small.count(), (long) ROWS);
        same(new HashSet<>(small.select("id").collectAsList()).size(), ROWS);
    }

    static void write() {
        read("original", Map.of())
                .selectExpr("id", "kind", "body", "writetime(body) AS written", "ttl(body) AS remaining")
                .write().format("org.apache.spark.sql.cassandra").mode("append")
                .option("keyspace", KEYSPACE).option("table", "copy")
                .option("writetime", "written").option("ttl", "remaining").save();
    }

    static void copy() {
        write();
        var rows = execute("SELECT id, body, writetime(body), ttl(body) FROM %s.copy".formatted(KEYSPACE)).all();
        same(rows.size(), ROWS);
        for (Row row : rows) {
            int id = row.getInt(0);
            same(row.getString(1), body(id));
            same(row.getLong(2), WRITE_TIME_FIRST + id);
            same(Math.round((row.getInt(3) - TTL_FIRST) / (double) TTL_STEP), (long) id);
        }
    }

    /** A preserved write time matters because a copy must lose against every later write. */
    static void copyAgain() {
        execute("UPDATE %s.copy SET body = 'newer' WHERE id = 1".formatted(KEYSPACE));
        execute("DELETE FROM %s.copy WHERE id = 2".formatted(KEYSPACE));
        write();
        same(execute("SELECT body FROM %s.copy WHERE id = 1".formatted(KEYSPACE)).one().getString(0), "newer");
        same(execute("SELECT body FROM %s.copy WHERE id = 2".formatted(KEYSPACE)).one(), null);
    }

    /** The connector hands a condition on an indexed column to the nodes, beside the tokens of each split. */
    static void index() {
        var found = read("original", Map.of()).where("kind = 7").select("id");
        String plan = found.queryExecution().executedPlan().toString();
        if (!plan.contains("\"kind\" = ?")) throw new AssertionError("Spark filters by itself: " + plan);
        same(found.collectAsList().stream().map(row -> row.getInt(0)).sorted().toList(),
                IntStream.range(0, ROWS).filter(id -> id % 100 == 7).boxed().toList());
    }

    public static void main(String[] arguments) throws Exception {
        spark = SparkSession.builder().master("local[1]").appName("copy")
                .config("spark.ui.enabled", false)
                .config("spark.sql.extensions", "com.datastax.spark.connector.CassandraSparkExtensions")
                .config("spark.cassandra.connection.host", System.getenv("CONTACT"))
                .config("spark.cassandra.connection.localDC", System.getenv("DATACENTER"))
                .config("spark.cassandra.connection.timeoutMS", 60_000)
                .config("spark.cassandra.input.consistency.level", "LOCAL_QUORUM")
                .getOrCreate();
        session = CassandraConnector.apply(spark.sparkContext().getConf()).openSession();
        int status = 0;
        try {
            fill();
            System.out.println("ok fill");
            copy();
            System.out.println("ok copy");
            copyAgain();
            System.out.println("ok copy again");
            index();
            System.out.println("ok index");
            splits();
            System.out.println("ok splits");
        } catch (Exception | AssertionError failure) {
            failure.printStackTrace();
            status = 1;
        }
        execute("DROP KEYSPACE IF EXISTS " + KEYSPACE);
        spark.stop();
        // The connector's threads would keep the process alive.
        System.exit(status);
    }
}
