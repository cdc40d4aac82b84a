"""`Kula.changes` against a real node, and against a scripted server for the failures."""

import json
import socket
import threading
import urllib.parse
from contextlib import closing
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import kula
import pytest

CREATE = "CREATE TABLE $t (id int PRIMARY KEY, note text) WITH cdc = true"


def insert(number):
    return f"INSERT INTO $t (id, note) VALUES ({number}, 'n{number}')"


def ids(events):
    return [event["key"]["id"] for event in events if event["op"] == "upsert"]


@pytest.fixture
def client(kula_node):
    return kula.Kula(kula_node.url)


def test_a_snapshot_has_the_rows_and_its_cursor_only_later_changes(client, cql, table):
    cql(CREATE, insert(1), insert(2))
    events = list(client.changes(table, snapshot=True, once=True))
    assert [event["op"] for event in events[:2]] == ["schema", "reset"]
    assert sorted(ids(events)) == [1, 2]
    cql(insert(3), "DELETE FROM $t WHERE id = 1")
    later = list(client.changes(table, cursor=events[-1]["cursor"], snapshot=True, once=True))
    changes = {(event["op"], event["key"]["id"]) for event in later if "key" in event}
    assert changes == {("upsert", 3), ("delete", 1)}


def test_a_feed_follows_writes_and_ends_with_its_table(client, cql, table):
    cql(CREATE, insert(1))
    events = client.changes(table)
    cursor = next(event for event in events if event["op"] == "mark")["cursor"]
    cql(insert(2))
    assert next(event for event in events if event["op"] == "upsert")["row"] == {"id": 2, "note": "n2"}
    cql("DROP TABLE $t")
    assert list(events)[-1] == {"op": "drop"}
    assert list(client.changes(table, cursor=cursor))[-1] == {"op": "drop"}


def test_parts_divide_a_table(client, cql, table):
    cql(CREATE, *map(insert, range(30)))
    parts = [ids(client.changes(table, snapshot=True, once=True, part=(number, 3))) for number in (1, 2, 3)]
    assert all(parts) and sorted(sum(parts, [])) == list(range(30))
    with pytest.raises(ValueError, match="part"):
        client.changes(table, part=(0, 3))


def test_the_writes_of_one_data_centre(client, cql, table):
    cql(CREATE, insert(1) + " USING TIMESTAMP 5")
    events = list(client.changes(table, snapshot=True, writes=True, local=True, once=True))
    [write] = [event for event in events if event["op"] == "write"]
    assert {(change["do"], change["timestamp"]) for change in write["changes"]} == {("insert", 5), ("set", 5)}
    assert events[-1]["covers"] == "local_quorum"


def test_refusals_are_typed(client, cql, table):
    def refusal(**options):
        with pytest.raises(kula.Problem) as raised:
            list(client.changes(table, once=True, **options))
        assert raised.value.applied == "no"
        return type(raised.value), raised.value.code

    cql(CREATE)
    cursor = list(client.changes(table, once=True))[-1]["cursor"]
    for damaged in ("", cursor[:-4], "a&once=x #"):
        assert refusal(cursor=damaged) == (kula.Problem, "K0138")
    assert refusal(cursor=cursor, writes=True) == (kula.Problem, "K0138")
    running = client.changes(table)
    next(running)
    cql("ALTER TABLE $t WITH cdc = false")
    with pytest.raises(kula.Gap):
        list(running)
    assert refusal() == (kula.Problem, "K0430")
    assert refusal(cursor=cursor) == (kula.Gap, "K0431")
    cql("ALTER TABLE $t WITH cdc = true")
    assert refusal(cursor=cursor) == (kula.Gap, "K0431")


def line(op, **members):
    return json.dumps({"op": op, **members}).encode() + b"\n"


def mark(cursor, **members):
    return line("mark", cursor=cursor, complete_until="2027-01-04T10:00:01.000000Z", **members)


def error(status, code="K0301"):
    return line("error", code=code, status=status)


END, ROW = line("end"), line("upsert", key={"id": 1})
STALLED = mark("b", stalled=True)
SILENCE = object()


class Scripted(BaseHTTPRequestHandler):
    """Gives each request the next answer: a status, or the chunks of a stream that then breaks off."""

    protocol_version = "HTTP/1.1"

    def do_GET(self):
        query = urllib.parse.parse_qs(urllib.parse.urlsplit(self.path).query)
        self.server.asked.append((self.headers["Host"], query.get("cursor", [None])[0]))
        self.server.login = self.headers["Authorization"]
        answer = self.server.answers.pop(0) if self.server.answers else 503
        self.close_connection = True
        if isinstance(answer, int):
            self.send_response(answer)
            self.end_headers()
            self.wfile.write(b"<html>" if answer in (200, 502) else error(answer))
            return
        self.send_response(200)
        self.send_header("Content-Type", "application/x-ndjson")
        self.send_header("Transfer-Encoding", "chunked")
        self.end_headers()
        for chunk in answer:
            if chunk is SILENCE:
                self.rfile.read()
            else:
                self.wfile.write(b"%x\r\n%b\r\n" % (len(chunk), chunk))


@pytest.fixture
def server(monkeypatch):
    monkeypatch.setattr(kula, "FEED_RETRY_S", 0.001)
    with ThreadingHTTPServer(("127.0.0.1", 0), Scripted) as server:
        server.asked = []
        # Two names stand for two nodes.
        addresses = (f"http://{host}:{server.server_port}" for host in ("127.0.0.1", "localhost"))
        server.client = kula.Kula(*addresses, user="ann", password="dummy")
        threading.Thread(target=server.serve_forever, args=[0.01], daemon=True).start()
        yield server
        server.shutdown()


@pytest.mark.parametrize(
    "failure",
    [[], [ROW[:9]], [ROW[:-1]], [SILENCE], [error(429)], [error(503)], [error(504)], [STALLED] * 10 + [END]],
    ids=["broken", "half a line", "no line end", "silent", "429", "503", "504", "stalled"],
)
def test_a_failed_stream_resumes_from_its_last_mark_at_another_node(server, failure, monkeypatch, caplog):
    if failure == [SILENCE]:
        monkeypatch.setattr(kula, "FEED_SILENT_S", 2)
    server.answers = [[mark("a"), mark("b"), ROW, *failure], [ROW[:5], ROW[5:], line("novel"), mark("c"), END]]
    events = list(server.client.changes("shop.orders"))
    assert [event["op"] for event in events if event["op"] != "mark"] == ["upsert", "upsert", "novel"]
    [(first, no_cursor), (second, cursor)] = server.asked
    assert first != second and (no_cursor, cursor) == (None, "b")
    assert server.login == "Basic YW5uOmR1bW15"
    assert "resumes from its last mark" in caplog.text


def test_a_feed_that_has_begun_outlasts_many_refusals(server):
    server.answers = [[ROW], *[429, 502, 503, 504] * 3, [mark("b"), END]]
    assert len(list(server.client.changes("shop.orders", cursor="a"))) == 2
    assert [cursor for _, cursor in server.asked] == ["a"] * 14


def test_a_stalled_stream_that_brings_events_is_kept(server):
    server.answers = [[STALLED, ROW] * 15 + [END]]
    assert len(list(server.client.changes("shop.orders", patience=0))) == 30


@pytest.mark.parametrize("cursors, warnings", [("a" * 9, 2), ("abcdefghi", 0)])
def test_streams_that_end_at_the_same_mark_are_reported(server, caplog, cursors, warnings):
    server.answers = [*([mark(cursor), ROW] for cursor in cursors), [END]]
    list(server.client.changes("shop.orders"))
    assert caplog.text.count("makes no progress") == warnings


def test_patience_ends(server):
    server.answers = [[mark("a")]]
    with pytest.raises(kula.KulaError):
        list(server.client.changes("shop.orders", patience=0.05))


@pytest.mark.parametrize(
    "answer, raised",
    [
        ([error(410, "K0431")], kula.Gap),
        ([error(403)], kula.Problem),
        (404, kula.Problem),
        (200, kula.Foreign),
        ([b"<html>\n"], kula.Foreign),
        ([b"[]\n"], kula.Foreign),
        ([line("mark")], kula.Foreign),
    ],
)
def test_other_failures_are_raised_at_once(server, answer, raised):
    server.answers = [answer]
    with pytest.raises(raised):
        list(server.client.changes("shop.orders"))
    assert len(server.asked) == 1


def test_a_feed_that_never_begins_gives_up(server):
    server.answers = []
    with pytest.raises(kula.Problem):
        next(server.client.changes("shop.orders"))
    assert len(server.asked) == kula.ATTEMPTS
    with closing(socket.socket()) as deaf, pytest.raises(kula.Unanswered):
        deaf.bind(("127.0.0.1", 0))
        next(kula.Kula(f"http://127.0.0.1:{deaf.getsockname()[1]}").changes("shop.orders"))
