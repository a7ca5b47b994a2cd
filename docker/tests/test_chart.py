"""The Helm chart: rendered, checked against Kubernetes' schemas, and its pods run by Docker."""

import base64
import os
import re
import shutil
import unittest

import kubernetes_validate
import yaml

from machine import DOCKER, SCRATCH, VISITS, Compose, run, scratch_file, until

HELM = "helm", "template", "shop", DOCKER / "chart", "--set=synapsed.image=synapsedb:local"
ON_A_CLAIM = {"store": "/archive/{node}", "existingClaim": "backups"}


def render(**values):
    return [part for part in yaml.safe_load_all(run(*HELM, "--values", scratch_file("values.yaml", values))) if part]


def services(pod, spec, index, files):
    """The containers of a pod as services of Compose, set up as a kubelet would. `files` are Secret and ConfigMap."""
    volumes = {volume["name"]: volume for volume in spec["volumes"]}
    user = spec["securityContext"]

    def mount(wanted):
        volume = volumes.get(wanted["name"], {})
        path = SCRATCH / "pods" / ("shared" if "persistentVolumeClaim" in volume else pod) / wanted["name"]
        path.mkdir(parents=True, exist_ok=True)
        os.chown(path, 0, user["fsGroup"])
        path.chmod(0o2775)
        for kind in files.keys() & volume.keys():
            for name, text in files[kind].items():
                (path / name).write_text(text)
        return f"{path}:{wanted['mountPath']}:{'ro' if wanted.get('readOnly') else 'rw'}"

    for position, container in enumerate(spec["containers"]):
        env = {}
        for entry in container["env"]:
            if "value" in entry:
                env[entry["name"]] = re.sub(r"\$\((\w+)\)", lambda name: env[name[1]], entry["value"])
            elif "fieldRef" in entry["valueFrom"]:
                env[entry["name"]] = str(index)
            elif not (reference := entry["valueFrom"]["secretKeyRef"]).get("optional"):
                env[entry["name"]] = files["secret"][reference["key"]]
        service = {
            "image": container["image"],
            "command": container.get("args"),
            "environment": env,
            "user": f"{user['runAsUser']}:{user['runAsGroup']}",
            "read_only": container["securityContext"]["readOnlyRootFilesystem"],
            "cap_drop": container["securityContext"]["capabilities"]["drop"],
            "volumes": [mount(wanted) for wanted in container["volumeMounts"]],
        }
        if probe := container.get("readinessProbe"):
            service["healthcheck"] = {"test": ["CMD", *probe["exec"]["command"]], "interval": "2s", "retries": 90}
        else:
            service["profiles"] = ["jobs"]
        if position == 0:
            service["networks"] = {"default": {"aliases": [pod]}}
        else:
            service["network_mode"] = f"service:{spec['containers'][0]['name']}{index}"
        yield f"{container['name']}{index}", service


class Chart(unittest.TestCase):
    def test_what_is_rendered_fits_the_schemas_of_kubernetes(self):
        run("helm", "lint", "--strict", *HELM[3:])
        plain = render()
        kinds = ["ConfigMap", "PodDisruptionBudget", "Secret", "Service", "Service", "StatefulSet"]
        self.assertEqual(sorted(part["kind"] for part in plain), kinds)
        full = render(
            nodes=1, database="123", existingSecret="ours", storageClass="fast", serviceAccountName="s3",
            imagePullSecrets=[{"name": "registry"}], tolerations=[{"operator": "Exists"}], nodeSelector={"disk": "ssd"},
            postgres={"parameters": {"autovacuum_freeze_max_age": 400000000, "work_mem": "8MB"}},
            backup={"store": "s3://bucket/{node}?region=x", "credentials": "aws"},
        )
        self.assertIn("'--autovacuum_freeze_max_age=400000000', '--work_mem=8MB'", str(full))
        self.assertNotIn("Secret", [part["kind"] for part in full])
        for part in plain + full + render(nodes=1, backup=ON_A_CLAIM, endpoint={"enabled": True, "quorum": False}):
            kubernetes_validate.validate(part, "1.34", strict=True)

    def test_wrong_values_are_refused_by_name(self):
        for wrong in "nodes=0", "replicas=3", "synapsed.image=", "backup.store=s3://one-for-all", "backup.existingClaim=alone", "endpoint.quorum=all":
            self.assertIn(re.search(r"(\w+)=", wrong)[1], run(*HELM, "--set", wrong, code=1))

    def start(self, **values):
        """Returns the project of Compose that runs the pods, and the pods' names."""
        shutil.rmtree(SCRATCH / "pods", ignore_errors=True)
        parts = {part["kind"]: part for part in render(backup=ON_A_CLAIM, postgres={"image": os.environ["POSTGRES_IMAGE"]}, **values)}
        secret = {key: base64.b64decode(value).decode() for key, value in parts["Secret"]["data"].items()}
        files = {"secret": secret, "configMap": parts["ConfigMap"]["data"]}
        name, nodes = parts["StatefulSet"]["metadata"]["name"], parts["StatefulSet"]["spec"]
        pods = dict(services("job", parts["CronJob"]["spec"]["jobTemplate"]["spec"]["template"]["spec"], 1, files))
        names = [f"{name}-{index}.{nodes['serviceName']}" for index in range(nodes["replicas"])]
        for index, pod in enumerate(names):
            pods.update(services(pod, nodes["template"]["spec"], index, files))
        compose = Compose("chart", scratch_file("pods.yaml", {"services": pods}))
        self.addCleanup(compose.down)
        compose.up()
        return compose, names

    def test_the_endpoint_of_each_pod_commits_on_the_writer_with_a_quorum(self):
        compose, names = self.start(nodes=2, endpoint={"enabled": True})
        for server in "postgres0", "postgres1":
            compose.sql(server, "CREATE ROLE app LOGIN PASSWORD 'secret'")
        question = "SELECT current_setting('synchronous_commit'), pg_postmaster_start_time(), synapse.check_quorum()"
        ask = lambda pod: compose("exec", "-T", "postgres0", "psql", f"postgresql://app:secret@{pod}:5000/app", "-Atc", question)
        answers = {until(lambda: ask(pod)) for pod in names}
        self.assertEqual(len(answers), 1, answers)
        self.assertRegex(answers.pop(), r"^remote_write\|.*\|t$")

    def test_its_pods_become_a_cluster_and_its_job_takes_a_backup(self):
        compose, names = self.start(nodes=2)
        compose.sql("postgres0", VISITS)
        for server in "postgres0", "postgres1":
            until(lambda: compose.sql(server, "SELECT to_regclass('visits')"))
            compose.sql(server, "INSERT INTO visits (place) VALUES ('pod')")
        until(lambda: compose.sql("postgres1", "SELECT count(*) FROM visits") == "2")
        until(lambda: "the nodes have the key" in compose.ctl("synapsed0", "cert", "list"))
        compose("run", "--rm", "backup1")
        self.assertRegex(compose.ctl("synapsed1", "backup", "list"), "full.*Z$")
        # What fsGroup may do to a volume when its pod starts again.
        compose("stop", "synapsed1")
        run("chmod", "-R", "g+rwX", SCRATCH / f"pods/{names[1]}/synapsed")
        compose.up()
