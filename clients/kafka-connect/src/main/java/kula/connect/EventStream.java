package kula.connect;

import java.io.ByteArrayOutputStream;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.ArrayDeque;
import java.util.Deque;
import java.util.List;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Flow;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;
import org.apache.kafka.connect.errors.ConnectException;

/** The lines of a response. The JDK's own readers of a body have no timeout, and would hand out a line that was cut short. */
final class EventStream implements Flow.Subscriber<List<ByteBuffer>>, AutoCloseable {
    /** An event has up to 64 MiB of values, or twice that as hexadecimal digits. */
    private static final int LINE_BYTES_MAX = 256 << 20;

    private record Arrival(List<ByteBuffer> buffers, IOException end) {}

    private final Duration silence;
    private final CompletableFuture<Flow.Subscription> subscription = new CompletableFuture<>();
    private final BlockingQueue<Arrival> arrivals = new LinkedBlockingQueue<>();
    private final Deque<ByteBuffer> buffers = new ArrayDeque<>();
    private boolean hasRequested;
    /** The reason why no more bytes come; null while the response lasts. */
    private IOException ended;
    private ByteArrayOutputStream line = new ByteArrayOutputStream();

    EventStream(Duration silence) {
        this.silence = silence;
    }

    /** The next whole line. A feed has no end without an event that says so, so the end of the body is an error. */
    String next() throws IOException, InterruptedException {
        while (true) {
            for (ByteBuffer buffer; (buffer = buffers.peek()) != null; buffers.remove()) {
                int end = buffer.position();
                while (end < buffer.limit() && buffer.get(end) != '\n') {
                    end++;
                }
                byte[] bytes = new byte[end - buffer.position()];
                buffer.get(bytes);
                line.writeBytes(bytes);
                if (line.size() > LINE_BYTES_MAX) {
                    throw new ConnectException("an event has more than " + (LINE_BYTES_MAX >> 20) + " MiB");
                }
                if (buffer.hasRemaining()) {
                    buffer.get();
                    return takeLine();
                }
            }
            if (isSilentFor(silence)) {
                throw new IOException("no answer for " + silence.toMillis() + " ms");
            }
            if (ended != null) {
                throw ended;
            }
        }
    }

    /** Waits for more bytes or for the end, unless unread bytes are there. */
    boolean isSilentFor(Duration wait) throws InterruptedException {
        if (ended != null || buffers.stream().anyMatch(ByteBuffer::hasRemaining)) {
            return false;
        }
        if (!hasRequested) {
            subscription.thenAccept(active -> active.request(1));
        }
        Arrival arrival = arrivals.poll(wait.toMillis(), TimeUnit.MILLISECONDS);
        hasRequested = arrival == null;
        if (arrival != null && arrival.end == null) {
            buffers.addAll(arrival.buffers);
        } else if (arrival != null) {
            ended = arrival.end;
        }
        return arrival == null;
    }

    /** The first line of a body that need not end with a line break, or as much of it as arrives. */
    String firstLine() throws InterruptedException {
        try {
            return next();
        } catch (IOException cut) {
            return takeLine();
        }
    }

    private String takeLine() {
        String text = line.toString(StandardCharsets.UTF_8);
        line = new ByteArrayOutputStream();
        return text;
    }

    @Override
    public void onSubscribe(Flow.Subscription active) {
        subscription.complete(active);
    }

    @Override
    public void onNext(List<ByteBuffer> item) {
        arrivals.add(new Arrival(item, null));
    }

    @Override
    public void onError(Throwable error) {
        arrivals.add(new Arrival(null, new IOException("the connection broke: " + error, error)));
    }

    @Override
    public void onComplete() {
        arrivals.add(new Arrival(null, new IOException("the node ended the response")));
    }

    @Override
    public void close() {
        subscription.thenAccept(Flow.Subscription::cancel);
    }
}
