package kula.connect;

import java.io.BufferedInputStream;
import java.io.BufferedOutputStream;
import java.io.ByteArrayOutputStream;
import java.io.DataInputStream;
import java.io.DataOutputStream;
import java.io.IOException;
import java.net.InetSocketAddress;
import java.net.Socket;
import java.net.URI;
import java.nio.ByteBuffer;
import java.nio.channels.SocketChannel;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import javax.net.ssl.SSLParameters;
import javax.net.ssl.SSLSocket;
import javax.net.ssl.SSLSocketFactory;
import org.apache.kafka.connect.errors.ConnectException;

/**
 * As much of CQL's native protocol, version 4, as the state table needs: prepared statements that take text and bigint, and return text.
 * After an {@link IOException} the connection is unusable, and another attempt may succeed.
 */
final class CqlConnection implements AutoCloseable {
    /** {@code pagingState} is null for the first page. */
    record Statement(String text, List<Object> values, byte[] pagingState) {
        Statement(String text, Object... values) {
            this(text, List.of(values), null);
        }
    }

    /** {@code pagingState} is null in the last page. */
    record Page(List<List<String>> rows, byte[] pagingState) {}

    private record Frame(int stream, int opcode, ByteBuffer body) {}

    private interface Body {
        void write(DataOutputStream to) throws IOException;
    }

    /** Statements in flight, which also bounds the rows that their answers hold in memory. */
    static final int WINDOW = 64;
    private static final int PAGE_ROWS = 1000;
    private static final int FRAME_BYTES_MAX = 64 << 20;
    private static final int VERSION = 4, RESPONSE = 0x80, HAS_WARNINGS = 0x08;
    private static final int ERROR = 0, STARTUP = 1, AUTHENTICATE = 3, PREPARE = 9, EXECUTE = 10, AUTH_RESPONSE = 15;
    private static final int QUORUM = 4, LOCAL_QUORUM = 6;
    private static final int VALUES = 0x01, PAGE_SIZE = 0x04, PAGING_STATE = 0x08;
    private static final int ROWS = 2, ONE_TABLE = 0x01, HAS_MORE_PAGES = 0x02, TEXT = 0x0D;
    /** Protocol error, bad credentials, syntax error, unauthorized and invalid: errors that waiting does not cure. */
    private static final Set<Integer> FINAL_ERRORS = Set.of(0x000A, 0x0100, 0x2000, 0x2100, 0x2200);

    /** Unlike a plain socket, a channel gives way to the interrupt that stops a task. */
    private final SocketChannel channel = SocketChannel.open();
    private final Map<String, byte[]> prepared = new HashMap<>();
    private final Duration timeout;
    private final int level;
    private final DataInputStream in;
    private final DataOutputStream out;

    CqlConnection(Settings settings, URI node, Duration timeout) throws IOException {
        this.timeout = timeout;
        level = settings.local ? LOCAL_QUORUM : QUORUM;
        try {
            Socket socket = channel.socket();
            socket.connect(new InetSocketAddress(node.getHost(), node.getPort()), (int) timeout.toMillis());
            socket.setTcpNoDelay(true);
            socket = settings.hasTls() ? secured(socket, node, settings) : socket;
            in = new DataInputStream(new BufferedInputStream(socket.getInputStream()));
            out = new DataOutputStream(new BufferedOutputStream(socket.getOutputStream()));
            logIn(settings);
        } catch (IOException | RuntimeException e) {
            close();
            throw e;
        }
    }

    /** Runs the statements in any order, and returns their answers in the given one. */
    List<Page> execute(List<Statement> statements) throws IOException {
        List<Page> pages = new ArrayList<>();
        for (int first = 0; first < statements.size(); first += WINDOW) {
            List<Body> bodies = new ArrayList<>();
            for (Statement statement : statements.subList(first, Math.min(first + WINDOW, statements.size()))) {
                bodies.add(execution(prepare(statement.text), statement));
            }
            for (Frame answer : exchange(EXECUTE, bodies)) {
                pages.add(page(answer.body));
            }
        }
        return pages;
    }

    @Override
    public void close() {
        try {
            channel.close();
        } catch (IOException ignored) {
            // The channel counts as closed even so, and no answer is awaited from it.
        }
    }

    private static Socket secured(Socket plain, URI node, Settings settings) throws IOException {
        SSLSocketFactory factory = settings.caFile == null
                ? (SSLSocketFactory) SSLSocketFactory.getDefault()
                : FeedClient.trusting(settings.caFile).getSocketFactory();
        SSLSocket socket = (SSLSocket) factory.createSocket(plain, node.getHost(), node.getPort(), true);
        SSLParameters parameters = socket.getSSLParameters();
        parameters.setEndpointIdentificationAlgorithm("HTTPS");
        socket.setSSLParameters(parameters);
        return socket;
    }

    private void logIn(Settings settings) throws IOException {
        Frame greeting = ask(STARTUP, to -> {
            to.writeShort(2);
            for (String word : List.of("CQL_VERSION", "3.0.0", "DRIVER_NAME", "kula-kafka-connect")) {
                to.writeUTF(word);
            }
        });
        if (greeting.opcode == AUTHENTICATE) {
            if (settings.user == null) {
                throw new ConnectException("the node asks for a login; set " + Settings.USER);
            }
            ask(AUTH_RESPONSE, to -> writeText(to, "\0" + settings.user + "\0" + settings.password.value()));
        }
    }

    private byte[] prepare(String text) throws IOException {
        if (!prepared.containsKey(text)) {
            ByteBuffer body = ask(PREPARE, to -> writeText(to, text)).body;
            body.getInt();
            prepared.put(text, take(body, body.getChar()));
        }
        return prepared.get(text);
    }

    private Body execution(byte[] id, Statement statement) {
        return to -> {
            to.writeShort(id.length);
            to.write(id);
            to.writeShort(level);
            to.writeByte(VALUES | PAGE_SIZE | (statement.pagingState == null ? 0 : PAGING_STATE));
            to.writeShort(statement.values.size());
            for (Object value : statement.values) {
                if (value instanceof Long number) {
                    to.writeInt(Long.BYTES);
                    to.writeLong(number);
                } else {
                    writeText(to, (String) value);
                }
            }
            to.writeInt(PAGE_ROWS);
            if (statement.pagingState != null) {
                to.writeInt(statement.pagingState.length);
                to.write(statement.pagingState);
            }
        };
    }

    private Frame ask(int opcode, Body body) throws IOException {
        return exchange(opcode, List.of(body))[0];
    }

    private Frame[] exchange(int opcode, List<Body> bodies) throws IOException {
        // A socket has no timeout for writes, so a timer closes it.
        CompletableFuture<Boolean> isLate = new CompletableFuture<>();
        isLate.completeOnTimeout(true, timeout.toMillis(), TimeUnit.MILLISECONDS).thenRun(this::close);
        try {
            for (int stream = 0; stream < bodies.size(); stream++) {
                send(stream, opcode, bodies.get(stream));
            }
            out.flush();
            Frame[] answers = new Frame[bodies.size()];
            for (int count = 0; count < answers.length; count++) {
                Frame answer = receive();
                if (answer.stream >= answers.length || answers[answer.stream] != null) {
                    throw new IOException("an answer belongs to no request");
                }
                answers[answer.stream] = answer;
            }
            return answers;
        } catch (IOException e) {
            throw isLate.isDone() ? new IOException("no answer for " + timeout.toMillis() + " ms", e) : e;
        } finally {
            isLate.cancel(false);
        }
    }

    private void send(int stream, int opcode, Body body) throws IOException {
        ByteArrayOutputStream bytes = new ByteArrayOutputStream();
        body.write(new DataOutputStream(bytes));
        out.writeShort(VERSION << 8);
        out.writeShort(stream);
        out.writeByte(opcode);
        out.writeInt(bytes.size());
        bytes.writeTo(out);
    }

    private Frame receive() throws IOException {
        int version = in.readUnsignedByte();
        int flags = in.readUnsignedByte();
        int stream = in.readUnsignedShort();
        int opcode = in.readUnsignedByte();
        int length = in.readInt();
        if (version != (RESPONSE | VERSION) || length < 0 || length > FRAME_BYTES_MAX) {
            throw new IOException("the answer is not CQL; is this Kula's CQL port?");
        }
        ByteBuffer body = ByteBuffer.allocate(length);
        in.readFully(body.array());
        for (int warnings = (flags & HAS_WARNINGS) == 0 ? 0 : body.getChar(); warnings > 0; warnings--) {
            take(body, body.getChar());
        }
        if (opcode == ERROR) {
            int code = body.getInt();
            String message = text(body, body.getChar());
            if (FINAL_ERRORS.contains(code)) {
                throw new ConnectException(message);
            }
            throw new IOException(message);
        }
        return new Frame(stream, opcode, body);
    }

    private static Page page(ByteBuffer body) throws IOException {
        if (body.getInt() != ROWS) {
            return new Page(List.of(), null);
        }
        int flags = body.getInt();
        int columns = body.getInt();
        byte[] pagingState = (flags & HAS_MORE_PAGES) == 0 ? null : take(body, body.getInt());
        for (int column = 0; column < columns; column++) {
            // The names of the keyspace and the table stand before the first column's, or before each.
            for (int names = column == 0 || (flags & ONE_TABLE) == 0 ? 3 : 1; names > 0; names--) {
                take(body, body.getChar());
            }
            if (body.getChar() != TEXT) {
                throw new ConnectException("a column's type is not text");
            }
        }
        List<List<String>> rows = new ArrayList<>();
        for (int count = body.getInt(); count > 0; count--) {
            List<String> row = new ArrayList<>();
            while (row.size() < columns) {
                row.add(text(body, body.getInt()));
            }
            rows.add(row);
        }
        return new Page(rows, pagingState);
    }

    private static void writeText(DataOutputStream to, String text) throws IOException {
        byte[] bytes = text.getBytes(StandardCharsets.UTF_8);
        to.writeInt(bytes.length);
        to.write(bytes);
    }

    private static String text(ByteBuffer body, int length) throws IOException {
        return length < 0 ? null : new String(take(body, length), StandardCharsets.UTF_8);
    }

    private static byte[] take(ByteBuffer body, int length) throws IOException {
        if (length < 0 || length > body.remaining()) {
            throw new IOException("an answer is cut short");
        }
        byte[] bytes = new byte[length];
        body.get(bytes);
        return bytes;
    }
}
