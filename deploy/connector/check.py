"""Checks the contents of a release's connector. clients/kafka-connect/check tests its behaviour.

python3 deploy/connector/check.py JAR VERSION
"""

import sys
import zipfile
from collections.abc import Iterator

SERVICE = "META-INF/services/org.apache.kafka.connect.source.SourceConnector"
CLASS_VERSION_OF_JAVA_17 = 61


def faults(jar: zipfile.ZipFile, version: str) -> Iterator[str]:
    files = {name: jar.read(name) for name in jar.namelist()}
    if f"Implementation-Version: {version}" not in files.get("META-INF/MANIFEST.MF", b"").decode().splitlines():
        yield f"the manifest does not name version {version}"
    if files.get(SERVICE, b"").strip() != b"kula.connect.KulaSourceConnector":
        yield f"{SERVICE} does not name the connector"
    for name in ("META-INF/LICENSE", "kula/connect/KulaSourceConnector.class", "kula/connect/KulaSourceTask.class"):
        if name not in files:
            yield f"{name} is missing"
    for name in (name for name in files if name.endswith(".class")):
        if not name.startswith("kula/connect/"):
            yield f"{name} could hide a class of the worker"
        if int.from_bytes(files[name][6:8], "big") > CLASS_VERSION_OF_JAVA_17:
            yield f"{name} does not run on Java 17"


if __name__ == "__main__":
    path, version = sys.argv[1:]
    with zipfile.ZipFile(path) as jar:
        sys.exit("\n".join(f"{path}: {fault}" for fault in faults(jar, version)) or None)
