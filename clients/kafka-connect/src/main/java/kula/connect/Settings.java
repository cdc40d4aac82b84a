package kula.connect;

import java.net.URI;
import java.net.URISyntaxException;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Objects;
import org.apache.kafka.common.config.AbstractConfig;
import org.apache.kafka.common.config.ConfigDef;
import org.apache.kafka.common.config.ConfigDef.Importance;
import org.apache.kafka.common.config.ConfigDef.Range;
import org.apache.kafka.common.config.ConfigDef.Type;
import org.apache.kafka.common.config.ConfigDef.ValidString;
import org.apache.kafka.common.config.ConfigException;
import org.apache.kafka.common.config.types.Password;

/** The connector's checked settings. */
final class Settings {
    /** What to do with a removal that names no rows. */
    enum Removal { RECORD, SKIP, FAIL }

    /** A setting that cannot work, with its name so that validation can point at it. */
    static final class Invalid extends ConfigException {
        final String setting;

        Invalid(String setting, String why) {
            super(setting + ": " + why);
            this.setting = setting;
        }
    }

    static final String URLS = "kula.urls";
    static final String TABLE = "kula.table";
    static final String USER = "kula.user";
    static final String PASSWORD = "kula.password";
    static final String CA = "kula.ca.file";
    static final String LOCAL = "kula.local";
    static final String TOPIC = "topic";
    static final String TOPIC_PARTITIONS = "topic.partitions";
    static final String SNAPSHOT = "snapshot";
    static final String TOKEN_RANGES = "token.ranges";
    static final String RANGE_DELETES = "range.deletes";
    static final String TRUNCATES = "truncates";
    static final String HEARTBEAT = "heartbeat.interval.ms";
    static final String FORMAT = "record.format";
    static final String DECIMALS = "decimal.handling.mode";
    static final String STATE_TABLE = "state.table";
    static final String STATE_NODES = "state.nodes";
    static final String LARGE_ROWS = "large.rows";
    static final String RECORD_BYTES = "record.max.bytes";
    static final String UNREADABLE_ROWS = "unreadable.rows";
    /** Connect's own setting, and the producer's default for it. */
    static final String REQUEST_BYTES = "producer.override.max.request.size";
    private static final int REQUEST_BYTES_DEFAULT = 1 << 20;

    /** A row has half of a record, its entry in the state at most three times that, and a write to Kula at most 16 MiB. */
    static final int STATEFUL_RECORD_BYTES_MAX = 10 << 20;
    private static final int CQL_PORT = 9042;

    /** A node serves no more feeds, and all ranges may have to use one node. */
    static final int TOKEN_RANGES_MAX = 64;

    final List<URI> urls;
    final String keyspace;
    final String table;
    final String user;
    final Password password;
    final String caFile;
    final boolean local;
    final String topic;
    /** Null if the producer chooses partitions. */
    final Integer topicPartitions;
    final boolean snapshot;
    final int tokenRanges;
    /** Null if the user has not chosen. */
    final Removal rangeDeletes;
    final Removal truncates;
    final int heartbeatMs;
    final String connector;
    final boolean isDebezium;
    final boolean hasPreciseDecimals;
    /** Null if the connector remembers no rows. */
    final String stateTable;
    final List<URI> stateNodes;
    final LargeRows.Choice largeRows;
    final int recordBytesMax;
    final boolean skipsUnreadable;

    static ConfigDef definition() {
        Object required = ConfigDef.NO_DEFAULT_VALUE;
        return new ConfigDef()
                .define(URLS, Type.LIST, required, Importance.HIGH, "Nodes' HTTP addresses, such as https://db-1:7080.")
                .define(TABLE, Type.STRING, required, Importance.HIGH, "KEYSPACE.TABLE, which must have cdc = true.")
                .define(USER, Type.STRING, null, Importance.MEDIUM, "A role with SELECT on the table.")
                .define(PASSWORD, Type.PASSWORD, null, Importance.MEDIUM, "The role's password.")
                .define(CA, Type.STRING, null, Importance.MEDIUM, "The cluster's ca.crt. Default: the JVM's trust store.")
                .define(LOCAL, Type.BOOLEAN, false, Importance.LOW, "Read only the data centre of kula.urls.")
                .define(TOPIC, Type.STRING, null, Importance.MEDIUM, "The topic of the rows. Default: KEYSPACE.TABLE.")
                .define(TOPIC_PARTITIONS, Type.INT, null, optional(Range.atLeast(1)), Importance.MEDIUM,
                        "The topic's number of partitions. If set, the rows of a Kula partition share a Kafka partition.")
                .define(SNAPSHOT, Type.BOOLEAN, true, Importance.MEDIUM, "Begin with the rows that the table has.")
                .define(TOKEN_RANGES, Type.INT, 1, Range.between(1, TOKEN_RANGES_MAX), Importance.MEDIUM,
                        "Number of feeds that divide the table, and so the most tasks. Fixed once offsets exist.")
                .define(RANGE_DELETES, Type.STRING, null, optional(removals()), Importance.HIGH,
                        "What a range or partition delete becomes: record, skip or fail. Required with clustering columns, unless state.table is set.")
                .define(TRUNCATES, Type.STRING, "fail", removals(), Importance.MEDIUM,
                        "What TRUNCATE becomes: record, skip or fail.")
                .define(HEARTBEAT, Type.INT, 10_000, Range.between(1, 600_000), Importance.LOW,
                        "Pause between the heartbeats that keep the offset of an idle table fresh.")
                .define(FORMAT, Type.STRING, "kula", ValidString.in("debezium", "kula"), Importance.HIGH,
                        "debezium for Flink, SQL sinks and other consumers of Debezium; kula for consumers written for this connector.")
                .define(DECIMALS, Type.STRING, "string", ValidString.in("string", "precise"), Importance.LOW,
                        "What decimal and varint become in the format debezium: strings, or VariableScaleDecimal.")
                .define(STATE_TABLE, Type.STRING, null, Importance.HIGH,
                        "KEYSPACE.TABLE in which the connector remembers the rows it has sent, for 'before' and for a delete of each removed row.")
                .define(STATE_NODES, Type.LIST, "", Importance.LOW, "Nodes' CQL addresses as HOST:PORT. Default: port 9042 of kula.urls.")
                .define(LARGE_ROWS, Type.STRING, null, optional(ValidString.in("fail", "trim", "send")), Importance.MEDIUM,
                        "What a row above record.max.bytes becomes: fail, trim or send. Default: fail, but send in the format kula without that setting.")
                .define(RECORD_BYTES, Type.INT, null, optional(Range.atLeast(1)), Importance.LOW,
                        "The largest record that Kafka takes. Default: " + REQUEST_BYTES + ", or 1 MiB.")
                .define(UNREADABLE_ROWS, Type.STRING, "fail", ValidString.in("fail", "skip"), Importance.LOW,
                        "What a row becomes that the nodes cannot show (K0432): fail or skip.");
    }

    Settings(Map<String, String> properties) {
        AbstractConfig config = new AbstractConfig(definition(), properties, false);
        urls = config.getList(URLS).stream().map(Settings::url).toList();
        require(!urls.isEmpty(), URLS, "name at least one node");
        String[] names = config.getString(TABLE).split("\\.", -1);
        require(names.length == 2 && !names[0].isEmpty() && !names[1].isEmpty(), TABLE, "write it as KEYSPACE.TABLE");
        keyspace = names[0];
        table = names[1];
        user = config.getString(USER);
        password = config.getPassword(PASSWORD);
        require((user == null) == (password == null), user == null ? USER : PASSWORD, "a login needs a user and a password");
        caFile = config.getString(CA);
        require(caFile == null || urls.stream().allMatch(url -> url.getScheme().equals("https")), URLS, "with " + CA + ", every address must begin with https://");
        local = config.getBoolean(LOCAL);
        topic = config.getString(TOPIC) == null ? keyspace + "." + table : config.getString(TOPIC);
        require(topic.matches("[A-Za-z0-9._-]{1,239}"), TOPIC, "use up to 239 letters, digits, '.', '_' and '-'");
        topicPartitions = config.getInt(TOPIC_PARTITIONS);
        snapshot = config.getBoolean(SNAPSHOT);
        tokenRanges = config.getInt(TOKEN_RANGES);
        rangeDeletes = removal(config.getString(RANGE_DELETES));
        truncates = removal(config.getString(TRUNCATES));
        heartbeatMs = config.getInt(HEARTBEAT);
        connector = properties.getOrDefault("name", "");
        isDebezium = config.getString(FORMAT).equals("debezium");
        hasPreciseDecimals = config.getString(DECIMALS).equals("precise");
        stateTable = config.getString(STATE_TABLE);
        List<String> nodes = config.getList(STATE_NODES);
        stateNodes = (nodes.isEmpty() ? urls.stream().map(url -> url.getHost() + ":" + CQL_PORT) : nodes.stream()).map(Settings::address).toList();
        // A worker's own limit is hidden from the connector, so a configuration of 0.3.0 may be sending larger rows.
        boolean mayBeReleased = !isDebezium && config.getInt(RECORD_BYTES) == null;
        String large = Objects.requireNonNullElse(config.getString(LARGE_ROWS), mayBeReleased ? "send" : "fail");
        largeRows = LargeRows.Choice.valueOf(large.toUpperCase(Locale.ROOT));
        int recordBytes = Objects.requireNonNullElse(config.getInt(RECORD_BYTES), requestBytes(properties));
        recordBytesMax = stateTable == null ? recordBytes : Math.min(recordBytes, STATEFUL_RECORD_BYTES_MAX);
        skipsUnreadable = config.getString(UNREADABLE_ROWS).equals("skip");
        if (stateTable != null) {
            checkState(properties);
        }
        if (isDebezium) {
            checkRemovalsOfDebezium();
        }
        require(topicPartitions != null || (rangeDeletes != Removal.RECORD && truncates != Removal.RECORD), TOPIC_PARTITIONS,
                "with 'record', give the topic's number of partitions, so that a removal stays in order with its rows");
    }

    String qualifiedTable() {
        return keyspace + "." + table;
    }

    String nameRow(Map<String, Object> event) {
        // Damage can hide the keys of a snapshot's rows.
        String row = event.containsKey("key") ? "the row " + Json.write(event.get("key")) : "the tokens " + Json.write(event.get("tokens"));
        return row + " of " + qualifiedTable();
    }

    /** One secure address is enough, so that a password never travels in clear where the user meant TLS. */
    boolean hasTls() {
        return urls.stream().anyMatch(url -> url.getScheme().equals("https"));
    }

    /** Whether all records of the table reach a consumer in one order. */
    boolean hasOneOrder() {
        return tokenRanges == 1 && Objects.equals(topicPartitions, 1);
    }

    /** Refuses a table that needs a choice which the user has not made. */
    void check(Table described) {
        require(!described.hasClustering || rangeDeletes != null || stateTable != null, RANGE_DELETES, qualifiedTable()
                + " has clustering columns, and a range or partition delete names no rows, so it cannot become tombstones."
                + (isDebezium ? " Set " + STATE_TABLE + " (each removed row gets a delete), or choose" : " Choose 'record' (consumers apply a record with the bounds),")
                + " 'skip' (the rows stay in the topic) or 'fail'");
    }

    private void checkState(Map<String, String> properties) {
        require(isDebezium, FORMAT, STATE_TABLE + " needs the format 'debezium'");
        require(stateTable.matches("\\w+\\.\\w+"), STATE_TABLE, "write it as KEYSPACE.TABLE");
        require(!stateTable.equals(qualifiedTable()), STATE_TABLE, "name another table than " + TABLE);
        require(snapshot, SNAPSHOT, STATE_TABLE + " learns the table's rows from the snapshot");
        require(largeRows != LargeRows.Choice.SEND, LARGE_ROWS, "with " + STATE_TABLE + ", choose 'fail' or 'trim'");
        require(rangeDeletes == null, RANGE_DELETES, "leave it out: with " + STATE_TABLE + ", each removed row gets a delete");
        require(properties.get(TRUNCATES) == null, TRUNCATES, "leave it out: with " + STATE_TABLE + ", each removed row gets a delete");
    }

    private void checkRemovalsOfDebezium() {
        String instead = ". With " + STATE_TABLE + ", each removed row gets a delete";
        require(rangeDeletes != Removal.RECORD, RANGE_DELETES, "Debezium's consumers know no record for a range" + instead);
        require(truncates != Removal.RECORD || hasOneOrder(), TRUNCATES, "Debezium's truncate empties the whole table, so 'record' needs "
                + TOPIC_PARTITIONS + " and " + TOKEN_RANGES + " of 1" + instead);
    }

    private static int requestBytes(Map<String, String> properties) {
        try {
            return Integer.parseInt(String.valueOf(properties.get(REQUEST_BYTES)).trim());
        } catch (NumberFormatException absentOrRefusedByConnect) {
            return REQUEST_BYTES_DEFAULT;
        }
    }

    private static URI address(String text) {
        String why = "write each address as HOST:PORT";
        try {
            URI address = new URI("//" + text);
            require(text.equals(address.getHost() + ":" + address.getPort()) && address.getPort() > 0 && address.getPort() <= 65_535, STATE_NODES, why);
            return address;
        } catch (URISyntaxException e) {
            throw new Invalid(STATE_NODES, why);
        }
    }

    private static URI url(String text) {
        // The message leaves the text out, because it may hold a password.
        String why = "write each address as http://HOST:PORT or https://HOST:PORT, without a login or a path";
        try {
            URI url = new URI(text.replaceFirst("/$", ""));
            boolean isHttp = "http".equals(url.getScheme()) || "https".equals(url.getScheme());
            require(isHttp && url.getHost() != null && url.getPort() <= 65_535 && url.getUserInfo() == null, URLS, why);
            require(url.getPath().isEmpty() && url.getQuery() == null && url.getFragment() == null, URLS, why);
            return url;
        } catch (URISyntaxException e) {
            throw new Invalid(URLS, why);
        }
    }

    private static Removal removal(String word) {
        return word == null ? null : Removal.valueOf(word.toUpperCase(Locale.ROOT));
    }

    private static ConfigDef.Validator removals() {
        return ValidString.in("record", "skip", "fail");
    }

    private static ConfigDef.Validator optional(ConfigDef.Validator validator) {
        return (name, value) -> {
            if (value != null) {
                validator.ensureValid(name, value);
            }
        };
    }

    private static void require(boolean holds, String setting, String why) {
        if (!holds) {
            throw new Invalid(setting, why);
        }
    }
}
