package kula.connect;

import java.net.URI;
import java.util.Map;
import org.apache.kafka.connect.errors.ConnectException;

/** A node's error, from the status of its response or from an error event. */
final class Refusal extends ConnectException {
    final int status;
    final long retryAfterMs;

    Refusal(URI node, int status, Map<String, Object> problem, long retryAfterMs) {
        super(message(node, status, problem));
        this.status = status;
        this.retryAfterMs = retryAfterMs;
    }

    /** A 502 comes from a proxy whose node is away. */
    boolean isTransient() {
        return status == 429 || status == 502 || status == 503 || status == 504;
    }

    private static String message(URI node, int status, Map<String, Object> problem) {
        Object code = problem.get("code");
        if (code == null) {
            return node + " answered " + status + " without an error of Kula";
        }
        Object next = switch (code.toString()) {
            case "K0431", "K0138" -> "the topic may lack changes. Stop the connector, delete its offsets"
                    + " (DELETE /connectors/NAME/offsets), and resume with a snapshot. Empty the topic and its consumers' copies first,"
                    + " unless state.table is set, or record.format is 'kula' and truncates is 'record'";
            case "K0432" -> "mend or delete the row and restart the task, or set " + Settings.UNREADABLE_ROWS + " to 'skip'";
            default -> problem.get("hint");
        };
        return node + " answered " + status + " " + code + ": " + problem.get("detail") + (next == null ? "" : ". Next: " + next);
    }
}
