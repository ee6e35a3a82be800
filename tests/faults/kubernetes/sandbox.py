"""What a pod's containers see: their volumes, their environment and their image, in a root of their own."""

import base64
import dataclasses
import itertools
import json
import os
import pathlib
import re
import subprocess

from tests.faults.kubernetes.control_plane import A_DAY, API_PORT, NAMESPACE, run


class Missing(Exception):
    """A container cannot start. The text is the reason that a kubelet would give."""


@dataclasses.dataclass
class Image:
    # The files of its programs, by name.
    programs: dict[str, str]
    # Further flags of `flaredb start`.
    start_flags: tuple[str, ...] = ()

    def __post_init__(self):
        # The light build has libraries outside of /usr.
        found = (path for file in self.programs.values() for path in re.findall(r"=> (/\S+)", run("ldd", file)))
        self.libraries = {
            os.path.dirname(os.path.normpath(path)) for path in found if not path.startswith(("/usr", "/lib"))
        }


def field_of(pod, path):
    if annotation := re.fullmatch(r"metadata\.annotations\['(.*)'\]", path):
        return pod["metadata"].get("annotations", {}).get(annotation[1], "")
    group, name = path.split(".")
    return pod[group][name]


class Sandbox:
    def __init__(self, kubelet, folder, namespace):
        self.kubelet = kubelet
        self.folder = folder
        self.namespace = namespace
        self.token = None
        # The files of each volume, as they were last written.
        self.written = {}
        self.versions = itertools.count()

    def secret(self, name):
        if not (secret := self.kubelet.secrets.get(name)):
            raise Missing("ContainerCreating")
        return {key: base64.b64decode(value) for key, value in secret["data"].items()}

    def account_token(self, pod):
        path = f"/api/v1/namespaces/{NAMESPACE}/serviceaccounts/{pod['spec']['serviceAccountName']}/token"
        self.token = self.token or self.kubelet.plane.call("POST", path, {"spec": {"expirationSeconds": A_DAY}})
        return self.token["status"]["token"].encode()

    def files_of(self, pod, source):
        """Returns the files of a volume that the kubelet fills, by name."""
        match source:
            case {"secret": {"secretName": name, "items": items}}:
                values = self.secret(name)
                if any(item["key"] not in values for item in items):
                    raise Missing("ContainerCreating")
                return {item["path"]: values[item["key"]] for item in items}
            case {"downwardAPI": {"items": items}}:
                return {item["path"]: field_of(pod, item["fieldRef"]["fieldPath"]).encode() for item in items}
            case {"projected": {"sources": sources}}:
                return {name: content for it in sources for name, content in self.files_of(pod, it).items()}
            case {"serviceAccountToken": {"path": path}}:
                return {path: self.account_token(pod)}
            case {"configMap": {"name": "kube-root-ca.crt"}}:
                return {"ca.crt": self.kubelet.plane.certificate.read_bytes()}
            case {"emptyDir": _}:
                return {}
        raise NotImplementedError(f"the volume {source}")

    def fill(self, folder, files):
        """Replaces all files at once, by the kubelet's own scheme of links."""
        version = folder / f"..{next(self.versions)}"
        version.mkdir(parents=True)
        for name, content in files.items():
            (version / name).write_bytes(content)
            (version / name).chmod(0o440)
            if not (folder / name).is_symlink():
                (folder / name).symlink_to(f"..data/{name}")
        (folder / "..new").symlink_to(version.name)
        (folder / "..new").rename(folder / "..data")

    def refresh_volumes(self, pod):
        """Returns the folder of each volume."""
        folders = {}
        for volume in pod["spec"].get("volumes", []):
            name = volume["name"]
            if claim := volume.get("persistentVolumeClaim"):
                folders[name] = self.kubelet.volumes.path_of(claim["claimName"])
            else:
                folders[name], files = self.folder / name, self.files_of(pod, volume)
                if files != self.written.get(name):
                    self.fill(folders[name], files)
                    self.written[name] = files
        if None in folders.values():
            raise Missing("ContainerCreating")
        return folders

    def environment(self, pod, container):
        variables = {"PATH": "/image", "KUBERNETES_SERVICE_HOST": str(self.kubelet.network.gateway)}
        variables["KUBERNETES_SERVICE_PORT"] = str(API_PORT)
        for source in container.get("envFrom", []):
            variables |= {key: value.decode() for key, value in self.secret(source["secretRef"]["name"]).items()}
        for variable in container.get("env", []):
            variables[variable["name"]] = variable.get("value") or field_of(
                pod, variable["valueFrom"]["fieldRef"]["fieldPath"]
            )
        return variables

    def start(self, pod, container, log):
        """Returns a process that ends with the container's program, and the id of that program's process."""
        if not (image := self.kubelet.images.get(container["image"])):
            raise Missing("ImagePullBackOff")
        folders, variables = self.refresh_volumes(pod), self.environment(pod, container)
        words = container.get("command", ["flaredb"]) + container.get("args", [])
        words = [re.sub(r"\$\((\w+)\)", lambda found: variables.get(found[1], found[0]), word) for word in words]
        words += image.start_flags if words[:2] == ["flaredb", "start"] else ()

        shared = {path: path for path in ["/usr", "/lib", "/lib64", "/sys", "/etc/nsswitch.conf", *image.libraries]}
        shared |= {f"/image/{name}": file for name, file in image.programs.items()}
        options = [("--ro-bind-try", source, target) for target, source in shared.items()]
        options += [
            ("--ro-bind", self.kubelet.network.hosts, "/etc/hosts"),
            ("--dev", "/dev"),
            ("--bind", "/proc", "/proc"),
        ]
        options += [("--setenv", name, value) for name, value in variables.items()]
        for mount in sorted(container.get("volumeMounts", []), key=lambda mount: mount["mountPath"]):
            options.insert(0, ("--bind", folders[mount["name"]], mount["mountPath"]))

        reader, writer = os.pipe()
        command = ["nsenter", f"--net=/run/netns/{self.namespace}", "bwrap", "--info-fd", writer, "--clearenv"]
        command += [*itertools.chain(*options), "--remount-ro", "/", "--cap-drop", "ALL", "--", *words]
        with pathlib.Path(log).open("ab") as output:
            process = subprocess.Popen([*map(str, command)], stdout=output, stderr=output, pass_fds=[writer])
        os.close(writer)
        with open(reader) as information:
            return process, json.load(information)["child-pid"]
