"""The life of one pod: its containers in turn, their probes and restarts, its stop, and its status."""

import contextlib
import datetime
import http.client
import math
import os
import signal
import threading
import time

from tests.faults.kubernetes.control_plane import NAMESPACE
from tests.faults.kubernetes.sandbox import Missing, Sandbox

PODS = f"/api/v1/namespaces/{NAMESPACE}/pods"
TICK_SECONDS = 0.25
RESTART_SECONDS = 2
MESSAGE_BYTES = 2048


def now():
    return datetime.datetime.now(datetime.UTC).strftime("%Y-%m-%dT%H:%M:%SZ")


class Probe:
    """A container's probe of one kind. One that it lacks always holds."""

    def __init__(self, container, kind, address, holds):
        self.spec = container.get(kind)
        self.ports = {port["name"]: port["containerPort"] for port in container.get("ports", [])}
        self.address = address
        self.holds = holds or not self.spec
        self.failures = 0
        self.due = 0

    def is_answered(self):
        wanted = self.spec["httpGet"]
        connection = http.client.HTTPConnection(self.address, self.ports[wanted["port"]], self.spec["timeoutSeconds"])
        with contextlib.closing(connection), contextlib.suppress(OSError, http.client.HTTPException):
            connection.request("GET", wanted["path"])
            return connection.getresponse().status < 400

    def check(self):
        if self.spec and time.monotonic() >= self.due:
            self.due = time.monotonic() + self.spec["periodSeconds"]
            self.failures = 0 if self.is_answered() else self.failures + 1
            self.holds = self.failures == 0 or (self.holds and self.failures < self.spec["failureThreshold"])
        return self.holds


class Pod(threading.Thread):
    def __init__(self, kubelet, pod):
        super().__init__(daemon=True)
        self.kubelet = kubelet
        self.pod = pod
        self.name, self.uid = pod["metadata"]["name"], pod["metadata"]["uid"]
        self.log = kubelet.folder / f"{self.name}.log"
        self.inits = pod["spec"].get("initContainers", [])
        [self.main] = pod["spec"]["containers"]

        waiting = {
            "state": {"waiting": {"reason": "PodInitializing"}},
            "ready": False,
            "restartCount": 0,
            "imageID": "",
        }
        self.statuses = {
            it["name"]: waiting | {"name": it["name"], "image": it["image"]} for it in [*self.inits, self.main]
        }
        self.phase = "Pending"
        self.ready_since = (False, now())
        self.reported = None
        # The id of the process of the container that runs.
        self.pid = None

    def is_deleted(self):
        current = self.kubelet.pods.get(self.name)
        if not current or current["metadata"]["uid"] != self.uid:
            return True
        self.pod = current
        return "deletionTimestamp" in current["metadata"]

    def serves(self):
        """Whether its program runs, and has not been told to stop."""
        return "running" in self.statuses[self.main["name"]]["state"] and not self.is_deleted()

    def signal(self, number):
        with contextlib.suppress(ProcessLookupError):
            if pid := self.pid:
                os.kill(pid, number)

    def run(self):
        namespace, self.address = self.kubelet.network.attach()
        self.sandbox = Sandbox(self.kubelet, self.kubelet.folder / self.uid, namespace)
        has_succeeded = all(map(self.run_to_end, [*self.inits, self.main]))

        self.phase = "Succeeded" if has_succeeded else "Failed"
        self.report(self.main)
        self.kubelet.network.detach(namespace)
        while not self.is_deleted():
            time.sleep(TICK_SECONDS)
        self.kubelet.plane.call(
            "DELETE", f"{PODS}/{self.name}", {"gracePeriodSeconds": 0, "preconditions": {"uid": self.uid}}
        )

    def run_to_end(self, container):
        """Runs a container as often as the pod's policy says. Returns whether it has succeeded."""
        while not self.is_deleted():
            try:
                if self.name in self.kubelet.held:
                    raise Missing("HeldDown")
                ended = self.run_once(container)
            except Missing as reason:
                self.report(container, state={"waiting": {"reason": str(reason)}})
                time.sleep(TICK_SECONDS)
                continue

            has_succeeded = ended["terminated"]["exitCode"] == 0
            is_done = has_succeeded and container is not self.main
            if is_done or self.pod["spec"]["restartPolicy"] == "Never" or self.is_deleted():
                self.report(container, state=ended, ready=False)
                return has_succeeded

            restarts = self.statuses[container["name"]]["restartCount"] + 1
            waiting = {"waiting": {"reason": "CrashLoopBackOff"}}
            self.report(container, state=waiting, lastState=ended, ready=False, restartCount=restarts)
            time.sleep(RESTART_SECONDS)
        return False

    def run_once(self, container):
        """Returns the state in which the container has ended."""
        process, self.pid = self.sandbox.start(self.pod, container, self.log)
        self.phase = "Running" if container is self.main else self.phase
        self.report(container, state={"running": {"startedAt": now()}})

        startup = Probe(container, "startupProbe", self.address, holds=False)
        liveness = Probe(container, "livenessProbe", self.address, holds=True)
        readiness = Probe(container, "readinessProbe", self.address, holds=False)
        deadline = math.inf
        while process.poll() is None:
            has_started = startup.holds or startup.check()
            if deadline == math.inf and (self.is_deleted() or (has_started and not liveness.check())):
                deadline = time.monotonic() + self.pod["spec"]["terminationGracePeriodSeconds"]
                self.signal(signal.SIGTERM)
            if time.monotonic() > deadline or self.name in self.kubelet.held:
                self.signal(signal.SIGKILL)

            self.report(container, ready=container is self.main and has_started and readiness.check())
            with contextlib.suppress(Missing):
                self.sandbox.refresh_volumes(self.pod)
            time.sleep(TICK_SECONDS)

        self.pid = None
        ended = {"exitCode": process.returncode, "finishedAt": now()}
        if process.returncode and container.get("terminationMessagePolicy") == "FallbackToLogsOnError":
            ended["message"] = self.log.read_bytes()[-MESSAGE_BYTES:].decode(errors="replace")
        return {"terminated": ended}

    def report(self, container, **changes):
        self.statuses[container["name"]] = self.statuses[container["name"]] | changes
        is_ready = self.statuses[self.main["name"]]["ready"]
        if is_ready != self.ready_since[0]:
            self.ready_since = (is_ready, now())

        status = {
            "phase": self.phase,
            "podIP": self.address,
            "podIPs": [{"ip": self.address}],
            "conditions": [{"type": "Ready", "status": str(is_ready), "lastTransitionTime": self.ready_since[1]}],
            "initContainerStatuses": [self.statuses[it["name"]] for it in self.inits],
            "containerStatuses": [self.statuses[self.main["name"]]],
        }
        if status != self.reported:
            self.kubelet.plane.call(
                "PATCH", f"{PODS}/{self.name}/status", {"metadata": {"uid": self.uid}, "status": status}
            )
            self.reported = status
