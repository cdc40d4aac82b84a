package kula.connect;

import java.net.URI;
import java.net.URISyntaxException;
import java.util.List;
import java.util.Locale;
import java.util.Map;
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
                        "What a range or partition delete becomes: record, skip or fail. Required with clustering columns.")
                .define(TRUNCATES, Type.STRING, "fail", removals(), Importance.MEDIUM,
                        "What TRUNCATE becomes: record, skip or fail.")
                .define(HEARTBEAT, Type.INT, 10_000, Range.between(1, 600_000), Importance.LOW,
                        "Pause between the heartbeats that keep the offset of an idle table fresh.");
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
        boolean allTls = urls.stream().allMatch(url -> url.getScheme().equals("https"));
        require(caFile == null || allTls, URLS, "with " + CA + ", every address must begin with https://");
        local = config.getBoolean(LOCAL);
        topic = config.getString(TOPIC) == null ? keyspace + "." + table : config.getString(TOPIC);
        require(topic.matches("[A-Za-z0-9._-]{1,239}"), TOPIC, "use up to 239 letters, digits, '.', '_' and '-'");
        topicPartitions = config.getInt(TOPIC_PARTITIONS);
        snapshot = config.getBoolean(SNAPSHOT);
        tokenRanges = config.getInt(TOKEN_RANGES);
        rangeDeletes = removal(config.getString(RANGE_DELETES));
        truncates = removal(config.getString(TRUNCATES));
        heartbeatMs = config.getInt(HEARTBEAT);
        require(topicPartitions != null || (rangeDeletes != Removal.RECORD && truncates != Removal.RECORD), TOPIC_PARTITIONS,
                "with 'record', give the topic's number of partitions, so that a removal stays in order with its rows");
    }

    String qualifiedTable() {
        return keyspace + "." + table;
    }

    /** Refuses a table that needs a choice which the user has not made. */
    void check(Table described) {
        require(!described.hasClustering || rangeDeletes != null, RANGE_DELETES, qualifiedTable()
                + " has clustering columns, and a range or partition delete names no rows, so it cannot become tombstones."
                + " Choose 'record' (consumers apply a record with the bounds), 'skip' (the rows stay in the topic) or 'fail'");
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
