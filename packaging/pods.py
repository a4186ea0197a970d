"""pods.py BIN [UPGRADE] < DESCRIPTION: runs the pods of a rendered Helm chart, or the services of `docker compose config --format json`.

There is no container engine: each pod is a process with the arguments, variables, user and folder that its image and description give
it, in a network namespace with an address of its own. Other pods find it by name. Then the pods are replaced one after another, and
one is killed. Each returns at another address with an empty folder, and all keys must still be there. A single pod keeps its folder.
The file UPGRADE is the chart rendered with more nodes, which are then added as `helm upgrade` does, and removed again.
Secrets and config maps that the pods mount must be part of the description. Their files are in a temporary folder, to which the
pods' paths are changed.

Needs root, iproute2, redis-cli and PyYAML.
"""

import base64
import json
import os
import re
import shlex
import shutil
import signal
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from pathlib import Path

import yaml

ROOT = Path(__file__).resolve().parents[1]
sys.path.insert(0, str(ROOT / "tests" / "clients"))
from children import Children, wait_for  # noqa: E402

KEYS = 500
# Gives a process the folder and the hosts of its pod. The mount is gone with the process.
ENTER = 'mount --make-rprivate / && mount --bind "$0" /etc/hosts && cd "$1" && shift && exec "$@"'


@dataclass
class Pod:
    name: str
    host: str
    args: list
    variables: dict
    health: list
    # For clients without cluster support.
    port: int
    address: str = ""
    # The contents of mounted files by their paths.
    files: dict = field(default_factory=dict)
    # The URL of the liveness probe, with {} for the address.
    live_url: str = ""


def image(instruction):
    """The arguments of an instruction of the image."""
    (found,) = re.findall(rf"^{instruction} (.+)$", (ROOT / "packaging/image/Containerfile").read_text(), re.MULTILINE)
    return found


def mounted_files(kinds, spec):
    """The files of the secrets and config maps that a pod mounts."""
    folders = {mount["name"]: mount["mountPath"] for mount in spec["containers"][0]["volumeMounts"]}
    files = {}
    for volume in spec.get("volumes", []):
        contents = {}
        if "secret" in volume:
            contents = {key: base64.b64decode(value) for key, value in kinds["Secret"][volume["secret"]["secretName"]]["data"].items()}
        elif "configMap" in volume:
            contents = {key: value.encode() for key, value in kinds["ConfigMap"][volume["configMap"]["name"]]["data"].items()}
        files |= {f"{folders[volume['name']]}/{key}": content for key, content in contents.items()}
    return files


def pods_of_chart(objects):
    """The pods of the stateful set, as Kubernetes starts them."""
    kinds = {}
    for one in objects:
        kinds.setdefault(one["kind"], {})[one["metadata"]["name"]] = one
    ((name, found),) = kinds["StatefulSet"].items()
    (container,) = found["spec"]["template"]["spec"]["containers"]
    ports = {port["name"]: port["containerPort"] for port in container["ports"]}
    port = ports[kinds["Service"][name]["spec"]["ports"][0]["targetPort"]]
    files = mounted_files(kinds, found["spec"]["template"]["spec"])
    live = container["livenessProbe"].get("httpGet")
    live_url = f"http://{{}}:{ports[live['port']]}{live['path']}" if live else ""
    for number in range(found["spec"]["replicas"]):
        pod, variables = f"{name}-{number}", {}
        for variable in container["env"]:
            source = variable.get("valueFrom", {})
            if "secretKeyRef" in source:
                secret = source["secretKeyRef"]
                value = base64.b64decode(kinds["Secret"][secret["name"]]["data"][secret["key"]]).decode()
            else:
                value = variable["value"] if "value" in variable else {"metadata.name": pod}[source["fieldRef"]["fieldPath"]]
            variables[variable["name"]] = value
        args = [re.sub(r"\$\((\w+)\)", lambda match: variables[match[1]], arg) for arg in container["args"]]
        host = f"{pod}.{found['spec']['serviceName']}.default.svc"
        yield Pod(pod, host, args, variables, container["readinessProbe"]["exec"]["command"], port, files=files, live_url=live_url)


def pods_of_compose(project):
    """The services, as Docker starts them."""
    ports = [port["target"] for service in project["services"].values() for port in service.get("ports", [])]
    for name, service in project["services"].items():
        kind, *health = service["healthcheck"]["test"]
        assert kind == "CMD"
        yield Pod(name, name, service["command"] or [], service["environment"], health, ports[0])


class Network:
    """Namespaces that a bridge connects. Nothing else can reach them, and they end with the program."""

    def __init__(self, folder):
        self.prefix, self.folder, self.last = f"larder-{os.getpid()}", folder, 1
        self.hosts = folder / "hosts"
        self.hosts.write_text("127.0.0.1 localhost\n")
        self.names = []

    def __enter__(self):
        self.add("clients")
        for command in ["link add bridge type bridge", "address add 10.77.0.1/16 dev bridge", "link set bridge up"]:
            self.ip("clients", command)
        return self

    def __exit__(self, *_):
        for name in self.names:
            subprocess.run(["ip", "netns", "delete", f"{self.prefix}-{name}"], check=False)

    def add(self, name):
        subprocess.run(["ip", "netns", "add", f"{self.prefix}-{name}"], check=True)
        self.names.append(name)
        self.ip(name, "link set lo up")

    def remove(self, name):
        subprocess.run(["ip", "netns", "delete", f"{self.prefix}-{name}"], check=True)
        self.names.remove(name)

    def ip(self, name, command):
        subprocess.run(["ip", "-n", f"{self.prefix}-{name}", *command.split()], check=True)

    def connect(self, pod):
        """Gives a pod an address that none had before."""
        self.last += 1
        pod.address = f"10.77.{self.last // 250}.{self.last % 250 + 2}"
        self.add(pod.name)
        self.ip("clients", f"link add p{self.last} type veth peer name eth0 netns {self.prefix}-{pod.name}")
        self.ip("clients", f"link set p{self.last} master bridge up")
        self.ip(pod.name, f"address add {pod.address}/16 dev eth0")
        self.ip(pod.name, "link set eth0 up")

    def publish(self, pods):
        """Tells all pods the names of those that run."""
        lines = [f"{pod.address} {pod.host}\n" for pod in pods if pod.address]
        # The file is mounted, so it must stay the same one.
        self.hosts.write_text("127.0.0.1 localhost\n" + "".join(lines))

    def inside(self, name, *command):
        return ["ip", "netns", "exec", f"{self.prefix}-{name}", *command]


class Deployment:
    def __init__(self, program, pods, children, network):
        self.pods, self.children, self.network = pods, children, network
        children.folder.chmod(0o711)
        (children.folder / "bin").mkdir()
        self.program = shutil.copy(program, children.folder / "bin" / "larder")

    def relocate(self, pod, text):
        """Changes the paths of mounted files in an argument or a variable."""
        for path in pod.files:
            text = text.replace(path, f"{self.children.folder}/mounts{path}")
        return text

    def command(self, pod, *args):
        user, group = image("USER").split(":")
        (entrypoint,) = json.loads(image("ENTRYPOINT"))
        assert entrypoint == "larder" and image("WORKDIR") == "/data", "the image has changed: adapt this script"
        variables = dict(pair.split("=", 1) for pair in shlex.split(image("ENV"))) | pod.variables
        return self.network.inside(
            pod.name, "unshare", "--mount", "sh", "-c", ENTER, str(self.network.hosts), str(self.children.folder / pod.name),
            "setpriv", f"--reuid={user}", f"--regid={group}", "--clear-groups",
            "env", "-i", *(f"{name}={self.relocate(pod, value)}" for name, value in variables.items()),
            self.program, *(self.relocate(pod, arg) for arg in args),
        )

    def start(self, pod):
        data = self.children.folder / pod.name
        data.mkdir(exist_ok=True)
        shutil.chown(data, *map(int, image("USER").split(":")))
        for path, content in pod.files.items():
            file = Path(self.relocate(pod, path))
            if not file.exists():
                file.parent.mkdir(parents=True, exist_ok=True)
                file.write_bytes(content)
        self.network.connect(pod)
        self.network.publish(self.pods)
        self.children.start(pod.name, *self.command(pod, *pod.args))

    def end(self, pod, number, keeps_data=False):
        """Ends a pod. Its address and its name are gone, and its folder if it is not kept."""
        if number == signal.SIGKILL:
            self.children.kill(pod.name)
        else:
            self.children.stop(pod.name, 60)
        self.network.remove(pod.name)
        pod.address = ""
        self.network.publish(self.pods)
        if not keeps_data:
            shutil.rmtree(self.children.folder / pod.name)

    def upgrade(self, pods):
        """Adds the new pods, and then restarts the old ones with their new arguments. The secrets stay."""
        old, secrets = self.pods, ["LARDER_REQUIREPASS", "LARDER_CLUSTER_SECRET"]
        for pod in pods:
            pod.variables |= {name: old[0].variables[name] for name in secrets}
        self.pods = old + pods[len(old):]
        for pod in pods[len(old):]:
            self.start(pod)
        for pod, upgraded in reversed(list(zip(old, pods))):
            self.end(pod, signal.SIGTERM, keeps_data=True)
            pod.args = upgraded.args
            self.start(pod)
            self.wait_until_healthy(pod)
        for pod in self.pods:
            self.wait_until_healthy(pod)

    def shrink(self, count):
        """Stops all pods after the first `count` at once, as Kubernetes does when `nodes` is lowered."""
        self.pods, surplus = self.pods[:count], self.pods[count:]
        with ThreadPoolExecutor(len(surplus)) as pool:
            list(pool.map(lambda pod: self.children.stop(pod.name, 60), surplus))
        for pod in surplus:
            self.network.remove(pod.name)
        self.network.publish(self.pods)

    def wait_until_healthy(self, pod):
        assert pod.health[0] == "larder"

        def is_healthy():
            self.children.check(pod.name)
            return subprocess.run(self.command(pod, *pod.health[1:]), capture_output=True).returncode == 0

        wait_for(f"{pod.name} is healthy", is_healthy, 60)
        if pod.live_url:
            probe = "import sys, urllib.request as http; http.build_opener(http.ProxyHandler({})).open(sys.argv[1], timeout=5)"
            subprocess.run(self.network.inside("clients", sys.executable, "-c", probe, pod.live_url.format(pod.address)), check=True)

    def ask(self, text):
        """Sends commands, one a line, to the port for clients without cluster support."""
        pod = self.pods[0]
        command = ["redis-cli", "-h", pod.address, "-p", str(pod.port), "--no-auth-warning"]
        if "LARDER_TLS_PORT" in pod.variables:
            files = {"--cert": "LARDER_TLS_CERT_FILE", "--key": "LARDER_TLS_KEY_FILE", "--cacert": "LARDER_TLS_CA_CERT_FILE"}
            command += ["--tls", *(word for flag, name in files.items() for word in (flag, self.relocate(pod, pod.variables[name])))]
        variables = os.environ | {"REDISCLI_AUTH": pod.variables["LARDER_REQUIREPASS"]}
        asked = subprocess.run(self.network.inside("clients", *command), input=text, env=variables, capture_output=True, text=True)
        return asked.stdout.split()

    def check_keys(self, when):
        found = self.ask("".join(f"get key:{number}\n" for number in range(KEYS)))
        assert found == [str(number) for number in range(KEYS)], f"{when}: {found[:5]} and so on, {len(found)} lines"
        print(f"{when}: all {KEYS} keys are there", flush=True)


def main():
    description = list(yaml.safe_load_all(sys.stdin))
    is_compose = "services" in description[0]
    pods = list(pods_of_compose(description[0]) if is_compose else pods_of_chart(filter(None, description)))
    with Children() as children, Network(children.folder) as network:
        deployment = Deployment(sys.argv[1], pods, children, network)
        for pod in pods:
            deployment.start(pod)
        for pod in pods:
            deployment.wait_until_healthy(pod)
        replies = deployment.ask("".join(f"set key:{number} {number}\n" for number in range(KEYS)))
        assert replies == ["OK"] * KEYS, replies[:5]
        deployment.check_keys("at the start")
        for pod in pods:
            deployment.end(pod, signal.SIGTERM, keeps_data=len(pods) == 1)
            deployment.start(pod)
            deployment.wait_until_healthy(pod)
        deployment.check_keys("after all were replaced")
        if len(pods) > 1:
            deployment.end(pods[-1], signal.SIGKILL)
            deployment.start(pods[-1])
            deployment.wait_until_healthy(pods[-1])
            deployment.check_keys("after one was killed")
        if len(sys.argv) > 2:
            upgraded = list(pods_of_chart(filter(None, yaml.safe_load_all(Path(sys.argv[2]).read_text()))))
            deployment.upgrade(upgraded)
            deployment.check_keys(f"with {len(upgraded)} pods")
            deployment.shrink(len(pods))
            deployment.check_keys(f"with {len(pods)} pods again")


if __name__ == "__main__":
    main()
