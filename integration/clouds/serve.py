"""Runs the emulator of `az` or `gs` on loopback, behind a front that issues and checks tokens (README.md).

Each line of the input is a command, whose answer is a line of JSON. The end of the input stops everything.

    variables        the address and the dummy keys
    tokens off|on    stops or resumes the service that issues tokens
    count WHAT       the number of `tokens` issued, or of requests refused as `expired` or `throttled`
    archive PREFIX   moves objects into the archive tier, and counts them
    copy FOLDER      downloads all objects
"""

from __future__ import annotations

import base64
import hmac
import json
import os
import re
import socket
import subprocess
import sys
import tempfile
import threading
import time
from collections import Counter
from http.client import HTTPConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import NamedTuple
from urllib.parse import parse_qsl, quote, unquote, urlencode, urlsplit

HERE = Path(__file__).resolve().parent
PROGRAMS = HERE.parents[1] / "target/clouds"
LOOPBACK = "127.0.0.1"
TOKEN_SECONDS = 4
PAGE = 1000
counts: Counter[str] = Counter()


class Answer(NamedTuple):
    status: int
    headers: dict[str, str]
    body: bytes


def error(status: int, code: str) -> Answer:
    return Answer(status, {}, f"<Error><Code>{code}</Code></Error>".encode())


class Backend:
    """The emulator's own port, which only this script uses."""

    def __init__(self) -> None:
        with socket.create_server((LOOPBACK, 0)) as free:
            self.port = free.getsockname()[1]

    def ask(self, method: str, path: str, headers: dict[str, str] | None = None, body: bytes = b"") -> Answer:
        connection = HTTPConnection(LOOPBACK, self.port, timeout=120)
        try:
            connection.request(method, path, body or None, headers or {})
            answer = connection.getresponse()
            return Answer(answer.status, {name.lower(): value for name, value in answer.getheaders()}, answer.read())
        finally:
            connection.close()

    def expect(self, method: str, path: str, headers: dict[str, str] | None = None, body: bytes = b"") -> bytes:
        answer = self.ask(method, path, headers, body)
        assert answer.status < 300, (method, path, answer)
        return answer.body


class Azure(Backend):
    """Azurite checks keys and signatures itself. A good token is exchanged for a signature on the way."""

    def __init__(self) -> None:
        super().__init__()
        key = b"a dummy key"
        grant = {"sp": "rwdlc", "ss": "b", "srt": "sco", "se": "2099-01-01T00:00:00Z", "sv": "2019-12-12"}
        signed = "test\n{sp}\n{ss}\n{srt}\n\n{se}\n\n\n{sv}\n".format(**grant).encode()
        signature = base64.b64encode(hmac.digest(key, signed, "sha256")).decode()
        self.sas = urlencode({**grant, "sig": signature})
        self.secret = signature
        self.variables = {
            "AZURE_STORAGE_ACCOUNT": "test",
            "AZURE_STORAGE_KEY": base64.b64encode(key).decode(),
            "AZURE_STORAGE_SAS_TOKEN": self.sas,
        }
        self.command = ["env", f"AZURITE_ACCOUNTS=test:{self.variables['AZURE_STORAGE_KEY']}", "node"]
        self.command += ["--require", f"{HERE}/offline.js", f"{PROGRAMS}/node_modules/.bin/azurite-blob"]
        self.command += ["--disableTelemetry", "--inMemoryPersistence", "--silent"]
        self.command += ["--blobHost", LOOPBACK, "--blobPort", str(self.port)]

    def create(self) -> None:
        self.expect("PUT", f"/test/bucket?restype=container&{self.sas}")

    def names(self) -> list[str]:
        listed = self.expect("GET", f"/test/bucket?restype=container&comp=list&{self.sas}")
        return re.findall("<Name>(.*?)</Name>", listed.decode())

    def read(self, name: str) -> bytes:
        return self.expect("GET", f"/test/bucket/{name}?{self.sas}")

    def archive(self, name: str) -> None:
        self.expect("PUT", f"/test/bucket/{name}?comp=tier&{self.sas}", {"x-ms-access-tier": "Archive"})

    def serve(self, method: str, path: str, headers: dict[str, str], body: bytes) -> Answer:
        if headers.get("authorization", "").startswith("Bearer issued-token"):
            del headers["authorization"]
            path += ("&" if "?" in path else "?") + self.sas
        return self.ask(method, path, headers, body)


class Google(Backend):
    """fake-gcs-server lacks the uploads, pages and error codes of the XML interface, so this class adds them."""

    def __init__(self) -> None:
        super().__init__()
        pem = subprocess.check_output(["openssl", "genrsa", "2048"], stderr=subprocess.DEVNULL, text=True)
        key = {"type": "service_account", "client_email": "kula@test", "private_key_id": "1", "private_key": pem}
        self.secret = pem
        self.variables = {"GOOGLE_SERVICE_ACCOUNT_KEY": json.dumps(key)}
        self.command = [f"{PROGRAMS}/fake-gcs-server", "-backend", "memory", "-scheme", "http", "-log-level", "error"]
        self.command += ["-host", LOOPBACK, "-port", str(self.port), "-public-host", LOOPBACK]
        self.writing = threading.Lock()
        self.written: dict[str, float] = {}
        self.archived: set[str] = set()

    def create(self) -> None:
        self.expect("POST", "/storage/v1/b", body=b'{"name": "bucket"}')

    def names(self) -> list[str]:
        return re.findall("<Key>(.*?)</Key>", self.expect("GET", "/bucket").decode())

    def read(self, name: str) -> bytes:
        return self.expect("GET", f"/bucket/{name}")

    def archive(self, name: str) -> None:
        self.archived.add(name)

    def serve(self, method: str, path: str, headers: dict[str, str], body: bytes) -> Answer:
        bucket, _, name = unquote(urlsplit(path).path)[1:].partition("/")
        if not re.match(r"Bearer (issued-token|ey[\w-]+\.[\w-]+\.[\w-]{342}$)", headers.get("authorization", "")):
            return error(401, "AuthenticationRequired")
        if bucket != "bucket":
            return error(404, "NoSuchBucket")
        if not name:
            return self.page(path)
        if method == "PUT":
            if "content-length" not in headers:
                return error(411, "MissingContentLength")
            return self.upload(name, headers.get("x-goog-if-generation-match"), body)
        answer = self.ask(method, path, headers)
        answer.headers["x-goog-storage-class"] = "ARCHIVE" if name in self.archived else "STANDARD"
        return error(404, "NoSuchKey") if answer.status == 404 else answer

    def page(self, path: str) -> Answer:
        after = dict(parse_qsl(urlsplit(path).query)).get("continuation-token", "")
        entries = re.findall("(<Contents>.*?<Key>(.*?)</Key>.*?</Contents>)", self.expect("GET", path).decode())
        rest = sorted((name, entry) for entry, name in entries if name > after)
        page = "".join(entry for _, entry in rest[:PAGE])
        if len(rest) > PAGE:
            page += f"<NextContinuationToken>{rest[PAGE - 1][0]}</NextContinuationToken>"
        return Answer(200, {}, f"<ListBucketResult>{page}</ListBucketResult>".encode())

    def upload(self, name: str, generation: str | None, body: bytes) -> Answer:
        query = f"uploadType=media&name={quote(name)}" + (f"&ifGenerationMatch={generation}" if generation else "")
        with self.writing:
            if time.monotonic() < self.written.get(name, 0) + 1:
                counts["throttled"] += 1
                return error(429, "SlowDown")
            answer = self.ask("POST", f"/upload/storage/v1/b/bucket/o?{query}", body=body)
            if answer.status != 200:
                return answer
            self.written[name] = time.monotonic()
        return Answer(200, {"etag": json.loads(answer.body)["etag"]}, b"")


class Front(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True
    cloud: Azure | Google
    issues_tokens = True

    def answer(self, headers: dict[str, str], body: bytes) -> Answer:
        is_proper = {
            "/managed/token": headers.get("metadata") == "true",
            "/tenant/oauth2/v2.0/token": b"client_assertion=federated" in body,
            "/computeMetadata/v1/instance/service-accounts/default/token": headers.get("metadata-flavor") == "Google",
        }.get(urlsplit(self.path).path)
        if is_proper is not None:
            return self.token() if is_proper else error(400, "BadRequest")
        _, is_issued, end = headers.get("authorization", "").partition("issued-token-")
        if is_issued and time.time() > float(end):
            counts["expired"] += 1
            return error(401, "InvalidAuthenticationInfo")
        return self.cloud.serve(self.command, self.path, headers, body)

    def token(self) -> Answer:
        if not self.issues_tokens:
            return error(503, "Unavailable")
        counts["tokens"] += 1
        end = time.time() + TOKEN_SECONDS
        token = {"access_token": f"issued-token-{end}", "expires_in": TOKEN_SECONDS, "expires_on": str(int(end))}
        return Answer(200, {}, json.dumps(token).encode())

    def do_GET(self) -> None:
        asked = {name.lower(): value for name, value in self.headers.items() if name.lower() != "expect"}
        status, headers, body = self.answer(asked, self.rfile.read(int(asked.get("content-length", 0))))
        headers.pop("transfer-encoding", None)
        headers.setdefault("content-length", str(len(body)))
        self.send_response_only(status)
        for name, value in headers.items():
            self.send_header(name, value)
        self.end_headers()
        if self.command != "HEAD":
            self.wfile.write(body)

    do_HEAD = do_PUT = do_POST = do_DELETE = do_GET


def obey(cloud: Azure | Google, host: str, line: str) -> object:
    command, _, argument = line.strip().partition(" ")
    if command == "variables":
        # A run of letters and digits looks the same in every encoding.
        part = max(re.findall(r"\w+", cloud.secret), key=len)
        urls = {"AZURE_STORAGE_SERVICE_ENDPOINT": f"http://{host}/test", "GOOGLE_BASE_URL": f"http://{host}"}
        return {"HOST": host, "PART_OF_SECRET": part, **urls, **cloud.variables}
    if command == "count":
        return counts[argument]
    if command == "archive":
        names = [name for name in cloud.names() if name.startswith(argument)]
        for name in names:
            cloud.archive(name)
        return len(names)
    if command == "tokens":
        Front.issues_tokens = argument == "on"
    elif command == "copy":
        for name in cloud.names():
            Path(argument, name).parent.mkdir(parents=True, exist_ok=True)
            Path(argument, name).write_bytes(cloud.read(name))
    else:
        sys.exit(f"there is no command {command}")
    return None


def main(home: str) -> None:
    if sys.argv[1:] not in (["az"], ["gs"]):
        sys.exit(__doc__)
    Front.cloud = Azure() if sys.argv[1] == "az" else Google()
    quiet, environment = subprocess.DEVNULL, {"PATH": os.environ["PATH"], "HOME": home}
    emulator = subprocess.Popen(Front.cloud.command, cwd=home, env=environment, stdin=quiet, stdout=quiet)
    try:
        deadline = time.monotonic() + 120
        while True:
            try:
                Front.cloud.create()
                break
            except ConnectionError:
                if emulator.poll() is not None or time.monotonic() > deadline:
                    sys.exit("the emulator does not start")
                time.sleep(0.1)
        ThreadingHTTPServer.request_queue_size = 128
        front = ThreadingHTTPServer((LOOPBACK, 0), Front)
        threading.Thread(target=front.serve_forever, daemon=True).start()
        for line in sys.stdin:
            print(json.dumps(obey(Front.cloud, f"{LOOPBACK}:{front.server_port}", line)), flush=True)
    finally:
        emulator.kill()
        emulator.wait()


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as folder:
        main(folder)
