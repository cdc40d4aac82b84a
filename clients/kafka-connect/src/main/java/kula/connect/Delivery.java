package kula.connect;

import java.util.List;
import java.util.Map;

/** The way of a token range's events into Kafka. */
interface Delivery {
    /** {@code chars} is the length of the event's line, by which its memory is counted. */
    record Event(Map<String, Object> members, int chars) {
        static Event parse(String line) {
            return new Event(Json.parseObject(line), line.length());
        }

        String op() {
            return String.valueOf(members.get("op"));
        }
    }

    /** Takes the next events. The call lasts as long as Connect is slow. */
    void deliver(List<Event> events) throws InterruptedException;
}
