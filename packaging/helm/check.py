"""check.py: renders the chart with unusual values and checks the result. Prints a cluster with TLS, users and mounted files, for pods.py.

Needs helm, openssl and PyYAML.
"""

import base64
import subprocess
import tempfile
from pathlib import Path
from typing import Any

import yaml  # type: ignore[import-untyped]

CHART = Path(__file__).parent / "larder"


def helm(values: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        ["helm", "template", "cache", str(CHART), "--values", "-"],
        input=values,
        check=False,
        capture_output=True,
        text=True,
    )


def render(values: str) -> list[Any]:
    ended = helm(values)
    assert ended.returncode == 0, ended.stderr
    return list(filter(None, yaml.safe_load_all(ended.stdout)))


def pod(values: str) -> Any:
    (found,) = (one for one in render(values) if one["kind"] == "StatefulSet")
    return found["spec"]["template"]


def container(values: str) -> Any:
    return pod(values)["spec"]["containers"][0]


def check_values() -> None:
    for values, reason in [
        ("{nodes: 2, replicas: 1}", "only one of two nodes votes"),
        ("{nodes: 2}", "only one of two nodes votes"),
        ("{nodes: 7, replicas: 6}", "use 0 to 5"),
        ("sentinel: {enabled: true}", "needs a cluster"),
        ("files: {acl: users}", "must be either"),
    ]:
        assert reason in helm(values).stderr, values
    given = "{nodes: 3, auth: {password: 12345678, clusterSecret: long and random}}"
    assert render(given) == render(given)
    (secret,) = (one for one in render(given) if one["kind"] == "Secret")
    assert base64.b64decode(secret["data"]["password"]) == b"12345678"
    assert pod("{}") == pod("{}"), "random secrets restart no pod"
    assert pod("auth: {password: one}") != pod("auth: {password: other}")
    assert pod("settings: {user: a on >one}") != pod("settings: {user: a on >other}")
    assert "hush" not in str(pod("settings: {user: a on >hush, masterauth: hush, tls-key-file-pass: hush}"))
    assert {"--cluster-hand-over=yes", "--shutdown-timeout=40"} <= set(container("nodes: 3")["args"])
    assert "--forward-port=6380" in container("nodes: 3")["args"]
    assert "--forward-tls-port=6380" in container("{nodes: 3, tls: {existingSecret: certificate}}")["args"]
    assert "sentinel" not in str(render("nodes: 3"))
    sentinel = "nodes: 3, sentinel: {enabled: true, name: cache}"
    assert {"--sentinel-port=26379", "--sentinel-name=cache"} <= set(container(f"{{{sentinel}}}")["args"])
    assert "--sentinel-tls-port=26379" in container(f"{{{sentinel}, tls: {{existingSecret: certificate}}}}")["args"]
    assert "--shutdown-timeout=200" in container("{nodes: 3, terminationGracePeriodSeconds: 300}")["args"]
    assert "--cluster-hand-over=no" in container("{nodes: 3, settings: {cluster-hand-over: no}}")["args"]
    for mode in ["0770", "770", "'770'"]:
        assert "--unixsocketperm=770" in container(f"settings: {{unixsocketperm: {mode}}}")["args"], mode
    assert container("settings: {metrics-without-password: no}")["livenessProbe"]["tcpSocket"] == {"port": "admin"}
    assert container("settings: {admin-port: 0}")["livenessProbe"]["tcpSocket"] == {"port": "redis"}


def certificate_secret() -> dict[str, Any]:
    """A secret with a certificate and its authority."""
    new = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes -days 1"
    with tempfile.TemporaryDirectory() as folder:
        for words in [
            f"{new} -subj /CN=ca -keyout ca.key -out ca.crt",
            f"{new} -subj /CN=cache -keyout tls.key -out tls.crt -CA ca.crt -CAkey ca.key -addext basicConstraints=CA:FALSE",
        ]:
            subprocess.run(["openssl", *words.split()], cwd=folder, check=True, capture_output=True)
        data = {
            name: base64.b64encode(Path(folder, name).read_bytes()).decode()
            for name in ["tls.crt", "tls.key", "ca.crt"]
        }
    return {"kind": "Secret", "metadata": {"name": "certificate"}, "data": data}


def main() -> None:
    check_values()
    chart = render("""
        nodes: 3
        replicas: 2
        tls: {existingSecret: certificate}
        sentinel: {enabled: true}
        files: {origins: {configMap: origins}}
        settings:
          origins: /etc/larder/origins/origins.toml
          user: ["app on >hush ~app:* +@all", "reader on >quiet ~* +@read"]
    """)
    origins = {"kind": "ConfigMap", "metadata": {"name": "origins"}, "data": {"origins.toml": ""}}
    print(yaml.safe_dump_all([*chart, certificate_secret(), origins]))


if __name__ == "__main__":
    main()
