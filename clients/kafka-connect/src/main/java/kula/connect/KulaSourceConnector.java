package kula.connect;

import java.io.IOException;
import java.net.URI;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.StringJoiner;
import org.apache.kafka.common.config.Config;
import org.apache.kafka.common.config.ConfigDef;
import org.apache.kafka.connect.connector.Task;
import org.apache.kafka.connect.errors.DataException;
import org.apache.kafka.connect.source.SourceConnector;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/** Copies the change feed of one Kula table into Kafka. */
public final class KulaSourceConnector extends SourceConnector {
    static final String VERSION = Objects.requireNonNullElse(KulaSourceConnector.class.getPackage().getImplementationVersion(), "unknown");
    private static final Logger LOG = LoggerFactory.getLogger(KulaSourceConnector.class);
    /** Longer than a node waits for the others at the start of a feed, and short enough to ask several in one REST call. */
    private static final Duration PROBE_TIMEOUT = Duration.ofSeconds(5);

    private Map<String, String> properties;
    private Settings settings;

    @Override
    public String version() {
        return VERSION;
    }

    @Override
    public ConfigDef config() {
        return Settings.definition();
    }

    @Override
    public Class<? extends Task> taskClass() {
        return KulaSourceTask.class;
    }

    @Override
    public void start(Map<String, String> given) {
        settings = new Settings(given);
        properties = new HashMap<>(given);
        if (settings.truncates == Settings.Removal.RECORD && !settings.hasOneOrder()) {
            LOG.warn("In {}, op 't' removes a part of the table, but Debezium's sinks empty all of it and lose rows. For those, set {} to 'debezium'",
                    settings.topic, Settings.FORMAT);
        }
    }

    @Override
    public void stop() {}

    /** Offsets belong to ranges and not to tasks, so the number of tasks may change at any time. */
    @Override
    public List<Map<String, String>> taskConfigs(int tasksMax) {
        int tasks = Math.min(tasksMax, settings.tokenRanges);
        if (tasks < tasksMax) {
            LOG.info("Starting {} of {} tasks, because {} is {}", tasks, tasksMax, Settings.TOKEN_RANGES, settings.tokenRanges);
        }
        List<Map<String, String>> configs = new ArrayList<>();
        for (int task = 1; task <= tasks; task++) {
            StringJoiner ranges = new StringJoiner(",");
            for (int range = task; range <= settings.tokenRanges; range += tasks) {
                ranges.add(String.valueOf(range));
            }
            Map<String, String> config = new HashMap<>(properties);
            config.put(KulaSourceTask.RANGES, ranges.toString());
            configs.add(config);
        }
        return configs;
    }

    /** All of the connector's state is in Connect's offsets, and a node checks each cursor. */
    @Override
    public boolean alterOffsets(Map<String, String> config, Map<Map<String, ?>, Map<String, ?>> offsets) {
        return true;
    }

    @Override
    public Config validate(Map<String, String> given) {
        Config config = super.validate(given);
        if (config.configValues().stream().allMatch(value -> value.errorMessages().isEmpty())) {
            try {
                Settings checked = new Settings(given);
                probe(checked);
                if (checked.stateTable != null) {
                    new StateTable(checked, new TokenRange(1, 1)).probe(PROBE_TIMEOUT);
                }
            } catch (Settings.Invalid invalid) {
                config.configValues().stream()
                        .filter(value -> value.name().equals(invalid.setting))
                        .forEach(value -> value.addErrorMessage(invalid.getMessage()));
            } catch (InterruptedException e) {
                Thread.currentThread().interrupt();
            }
        }
        return config;
    }

    /** Reads the table's schema from the first node that serves it. If the nodes are only busy, the tasks check it later. */
    private static void probe(Settings settings) throws InterruptedException {
        FeedClient client = new FeedClient(settings, PROBE_TIMEOUT);
        List<String> failures = new ArrayList<>();
        for (URI node : settings.urls) {
            try (EventStream stream = client.open(node, new TokenRange(1, 1), new Offset(null, false))) {
                Map<String, Object> event = Json.parseObject(stream.next());
                if ("schema".equals(event.get("op"))) {
                    settings.check(new Table(settings, event));
                }
                return;
            } catch (Refusal refusal) {
                if (!refusal.isTransient()) {
                    boolean isLogin = refusal.status == 401 || refusal.status == 403;
                    throw new Settings.Invalid(isLogin ? Settings.USER : Settings.TABLE, refusal.getMessage());
                }
            } catch (IOException | DataException e) {
                failures.add(node + ": " + e + (FeedClient.isDistrust(e) ? " (check " + Settings.CA + ")" : ""));
            }
        }
        if (failures.size() == settings.urls.size()) {
            throw new Settings.Invalid(Settings.URLS, "no node can be used: " + String.join("; ", failures));
        }
    }
}
