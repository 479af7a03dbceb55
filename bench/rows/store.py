"""An S3 endpoint on loopback that leaves the cores to the broker: it checks no signature, and only a small object's CRC."""

import base64
import os
import ssl
import sys
import tempfile
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from urllib.parse import parse_qs, unquote, urlsplit
from xml.sax.saxutils import escape

from .processes import tls_settings

BUCKET = "records"
CHUNK_SIZE = 1 << 20
CRC_HEADER = "x-amz-checksum-crc32c"
# A node tries a small object with a wrong CRC, to learn whether the store verifies them.
CHECKED_SIZE_MAX = 64


class Store(ThreadingHTTPServer):
    """One bucket. Each request waits for `delay` seconds, and is refused while `is_down` is set.

    `counts` has the requests that were `refused`, the `puts` and `lists`, and the bytes `uploaded`, `with_crc` and
    `downloaded`.
    """

    request_queue_size = 128

    def __init__(self, directory: Path, *, has_tls: bool) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.directory, self.delay, self.is_down = directory, 0.0, False
        self.files: dict[str, str] = {}
        self.counts: Counter[str] = Counter()
        self.lock = threading.Lock()
        credentials = directory / "credentials"
        credentials.touch(0o600)
        credentials.write_text("bench:not-checked")
        self.settings = [
            "remote.log.storage.system.enable=true",
            f"remote.storage.url=s3://{BUCKET}/bench",
            f"remote.storage.endpoint={'https' if has_tls else 'http'}://127.0.0.1:{self.server_port}",
            "remote.storage.region=us-east-1",
            "remote.storage.credentials.source=static",
            f"remote.storage.credentials.file={credentials}",
        ]
        if has_tls:
            tls_settings(directory)
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
            context.load_cert_chain(directory / "store.pem")
            self.socket = context.wrap_socket(self.socket, server_side=True)
            self.settings.append(f"remote.storage.truststore.location={directory}/certificate.pem")

    def count(self, **amounts: int) -> None:
        with self.lock:
            self.counts.update(amounts)

    def reset(self) -> None:
        with self.lock:
            self.delay, self.is_down, self.counts = 0.0, False, Counter()

    def handle_error(self, request: object, client_address: object) -> None:
        # Nodes are killed in the middle of their requests.
        if not isinstance(error := sys.exc_info()[1], ConnectionError | ssl.SSLEOFError):
            print(f"store: {error!r}", file=sys.stderr)


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True
    server: Store

    def do_PUT(self) -> None:
        self.serve(self.put)

    def do_GET(self) -> None:
        self.serve(self.get if "Range" in self.headers else self.list)

    def do_DELETE(self) -> None:
        self.serve(self.delete)

    def serve(self, operation: Callable[[str], None]) -> None:
        time.sleep(self.server.delay)
        if self.server.is_down:
            self.server.count(refused=1)
            self.respond(503, "<Error><Code>ServiceUnavailable</Code></Error>", Connection="close")
        else:
            operation(unquote(urlsplit(self.path).path).removeprefix(f"/{BUCKET}/"))

    def put(self, key: str) -> None:
        left = size = int(self.headers["Content-Length"])
        chunk = memoryview(bytearray(min(size, CHUNK_SIZE)))
        with tempfile.NamedTemporaryFile(dir=self.server.directory, delete=False) as file:
            while left:
                if not (received := self.rfile.readinto(chunk[:left])):
                    raise ConnectionResetError
                left -= file.write(chunk[:received])
        crc = self.headers[CRC_HEADER]
        if crc and size <= CHECKED_SIZE_MAX and crc != crc32c(Path(file.name).read_bytes()):
            return self.respond(400, "<Error><Code>BadDigest</Code></Error>")
        self.server.files[key] = file.name
        self.server.count(puts=1, uploaded=size, with_crc=size if crc else 0)
        self.respond(200, ETag='"0"', **({CRC_HEADER: crc} if crc else {}))

    def get(self, key: str) -> None:
        if not (path := self.server.files.get(key)):
            return self.respond(404, "<Error><Code>NoSuchKey</Code></Error>")
        with open(path, "rb", buffering=0) as file:
            size = os.fstat(file.fileno()).st_size
            first, last = self.headers["Range"].removeprefix("bytes=").split("-")
            start, end = (int(first), min(int(last) + 1, size)) if first else (max(size - int(last), 0), size)
            if start >= end:
                return self.respond(416)
            self.server.count(downloaded=end - start)
            self.send_response_only(206)
            self.send_header("Content-Range", f"bytes {start}-{end - 1}/{size}")
            self.send_header("Content-Length", str(end - start))
            self.end_headers()
            self.connection.sendfile(file, start, end - start)

    def list(self, _: str) -> None:
        """Responds with all names in one page."""
        query = parse_qs(urlsplit(self.path).query)
        [prefix] = query["prefix"]
        entries = set()
        for key in self.server.files.copy():
            if key.startswith(prefix):
                if "delimiter" in query and (slash := key.find("/", len(prefix))) >= 0:
                    entries.add(f"<CommonPrefixes><Prefix>{escape(key[: slash + 1])}</Prefix></CommonPrefixes>")
                else:
                    entries.add(f"<Contents><Key>{escape(key)}</Key></Contents>")
        self.server.count(lists=1)
        page = "".join(sorted(entries))
        self.respond(200, f"<ListBucketResult><IsTruncated>false</IsTruncated>{page}</ListBucketResult>")

    def delete(self, key: str) -> None:
        if path := self.server.files.pop(key, None):
            os.unlink(path)
        self.respond(204)

    def respond(self, status: int, text: str = "", **headers: str) -> None:
        body = text.encode()
        self.send_response_only(status)
        for name, value in {"Content-Length": str(len(body)), **headers}.items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(body)


def crc32c(content: bytes) -> str:
    crc = 0xFFFF_FFFF
    for byte in content:
        crc ^= byte
        for _ in range(8):
            crc = crc >> 1 ^ (0x82F6_3B78 if crc & 1 else 0)
    return base64.b64encode((crc ^ 0xFFFF_FFFF).to_bytes(4, "big")).decode()


@contextmanager
def new_store(parent: Path, *, has_tls: bool = False) -> Iterator[Store]:
    """Runs an empty store with its files under `parent`."""
    with tempfile.TemporaryDirectory(dir=parent) as directory, Store(Path(directory), has_tls=has_tls) as store:
        threading.Thread(target=store.serve_forever, args=[0.1], daemon=True).start()
        try:
            yield store
        finally:
            store.shutdown()
