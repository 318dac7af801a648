"""Checks what the chart renders, without Kubernetes. tests/helm/run starts it."""

import base64
import json
import os
import shutil
import subprocess
import tempfile
import tomllib
import unittest
from pathlib import Path

import yaml

CHART = Path(__file__).resolve().parents[2] / "config/helm"
ALL = Path(__file__).with_name("all.yaml")


def helm(values, *words):
    command = ["helm", "template", "mqtt", CHART, "--namespace", "iot", *words, "--values", "-"]
    return subprocess.run(command, input=json.dumps(values), capture_output=True, text=True)


def render(values, *words):
    done = helm(values, *words)
    assert done.returncode == 0, done.stderr
    return {(it["kind"], it["metadata"]["name"].removeprefix("mqtt-brokerd")): it for it in yaml.safe_load_all(done.stdout) if it}


def certificate(folder):
    curve = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-subj", "/CN=mqtt", "-days", "30"]
    files = ["-keyout", folder / "tls.key", "-out", folder / "tls.crt", "-addext", "basicConstraints=CA:FALSE"]
    subprocess.run(["openssl", "req", "-x509", *curve, *files], check=True, capture_output=True)


class Rendered(unittest.TestCase):
    def setUp(self):
        os.umask(0o077)
        self.folder = Path(self.enterContext(tempfile.TemporaryDirectory()))

    def test_lint(self):
        subprocess.run(["helm", "lint", "--quiet", "--strict", CHART, "--values", ALL], check=True)

    def test_chart_has_the_version_of_the_programs(self):
        chart = yaml.safe_load((CHART / "Chart.yaml").read_text())
        version = subprocess.check_output(["brokerd", "--version"], text=True).split()[1]
        self.assertEqual((chart["version"], chart["appVersion"]), (version, version))

    def test_node_accepts_the_configuration(self):
        certificate(self.folder)
        for values, words in [({}, []), ({"ipFamily": "IPv6"}, []), ({}, ["--values", ALL])]:
            objects = render(values, *words)
            files = dict(objects["ConfigMap", ""]["data"])
            for name, key, file in [("-cluster", "cluster", "cluster.secret"), ("-users", "passwords", "passwords")]:
                files[file] = base64.b64decode(objects.get(("Secret", name), {}).get("data", {}).get(key, "")).decode()
            for name, text in files.items():
                text = text.replace("/etc/brokerd-tls", str(self.folder)).replace("/etc/brokerd", str(self.folder))
                (self.folder / name).write_text(text)
            check = ["brokerd", "--config", self.folder / "brokerd.toml", "--check-config"]
            done = subprocess.run(check, capture_output=True, text=True)
            self.assertEqual(done.returncode, 0, done.stderr)

    def test_values_reach_the_configuration_unchanged(self):
        given = yaml.safe_load(ALL.read_text())
        found = tomllib.loads(render({}, "--values", ALL)["ConfigMap", ""]["data"]["brokerd.toml"])
        self.assertEqual(json.dumps(found["rules"], sort_keys=True), json.dumps(given["rules"], sort_keys=True))
        self.assertEqual((found["bridges"], found["rewrite"]), (given["bridges"], given["config"]["rewrite"]))
        self.assertIs(type(found["persistence"]["max_retained"]), int)

    def test_every_default_of_the_reference_passes_the_schema(self):
        keys = tomllib.loads((CHART.parent / "brokerd.toml").read_text())
        del keys["node"]["drain_on_stop"], keys["cluster"]["bind"], keys["cluster"]["accept_secrets"], keys["health"]
        del keys["listeners"]["tcp"]["default"]["bind"]
        render({"config": keys})

    def test_empty_values_count_as_missing(self):
        action = {"function": "republish", "args": {"topic": "t", "payload": None}}
        values = {"config": None, "podLabels": None, "rules": {"r": {"sql": "-", "actions": [action]}}}
        found = tomllib.loads(render(values)["ConfigMap", ""]["data"]["brokerd.toml"])
        self.assertEqual(found["rules"]["r"]["actions"][0]["args"], {"topic": "t"})

    def test_only_keys_that_need_a_restart_change_the_pods(self):
        def pods(values):
            return render(values)["StatefulSet", ""]["spec"]["template"]

        given, plain = yaml.safe_load(ALL.read_text()), pods({})
        live = {name: given[name] for name in ["users", "acl", "bridges", "rules", "service", "metrics", "backup"]}
        live |= {"listeners": {"ws": {"enabled": True}, "tcp": {"port": 80}}, "replicaCount": 5}
        self.assertEqual(pods(live | {"config": {"mqtt": {"max_inflight": 7}, "log": {"filter": "debug"}}}), plain)
        for config in [{"mqtt": {"max_qos": 1}}, {"persistence": {"disk": {"cache": "1GiB"}}}, {"node": {"workers": 2}}]:
            self.assertNotEqual(pods({"config": config}), plain, config)

    def test_mistakes_are_refused_by_name(self):
        for values, named in [
            ({"replicas": 3}, "replicas"),
            ({"replicaCount": "three"}, "replicaCount"),
            ({"config": {"mqtt": {"max_inflght": 1}}}, "max_inflght"),
            ({"config": {"mqtt": {"max_inflight": 0}}}, "max_inflight"),
            ({"config": {"mqtt": {"connect_timeout": 10}}}, "connect_timeout"),
            ({"config": {"persistence": {"backend": "disc"}}}, "backend"),
            ({"config": {"cluster": {"secret": "in a ConfigMap"}}}, "secret"),
            ({"config": {"listeners": {"ws": {"default": {"path": "/"}}}}}, "listeners.ws.enabled"),
            ({"bridges": {"cloud": {"topic": ["a/#"]}}}, "address"),
            ({"bridges": {"cloud": {"address": "mqtt://hub"}}}, "remote_clientid"),
            ({"config": {"auth": {"password_file": "/etc/brokerd-secrets/mine/p"}}}, "add mine to extraSecrets"),
            ({"config": {"listeners": {"tcp": {"default": {"bind": "0.0.0.0:1884"}}}}}, "listeners.tcp.port"),
            ({"config": {"mqtt": {"max_packet_size": "8s"}}}, "max_packet_size"),
            ({"listeners": {"ws": {"enabled": True, "port": 1883}}}, "same port"),
            ({"service": {"externalTrafficPolicy": "Local"}}, "LoadBalancer"),
            ({"tls": None}, "missing property 'tls'"),
            ({"users": {"ann": {}}}, "ann"),
            ({"users": {"ann": {"password": "x" * 73}}}, "passwordHash"),
            ({"acl": ["allow ann sensors/#"]}, "acl"),
            ({"listeners": {"tls": {"enabled": True}}}, "tls.existingSecret"),
            ({"listeners": {"tcp": {"enabled": False}}}, "all listeners are off"),
            ({"persistence": {"size": "10GB"}}, "size"),
            ({"metrics": {"alerts": {"enabled": True}}}, "serviceMonitor"),
            ({"fullnameOverride": "x" * 46}, "fullnameOverride"),
        ]:
            done = helm(values)
            self.assertTrue(done.returncode != 0 and named in done.stderr, f"{values}: {done.stderr}")

    @unittest.skipUnless(shutil.which("promtool"), "there is no promtool")
    def test_alerts_are_valid_and_concern_only_this_cluster(self):
        rules = render({}, "--values", ALL)["PrometheusRule", ""]["spec"]
        (self.folder / "rules.yaml").write_text(yaml.safe_dump(rules))
        subprocess.run(["promtool", "check", "rules", self.folder / "rules.yaml"], check=True, stdout=subprocess.DEVNULL)
        for rule in rules["groups"][0]["rules"]:
            self.assertIn('{job="mqtt-brokerd",namespace="iot"}', rule["expr"])

    def test_backup_keeps_only_complete_archives(self):
        """This kubectl finds the first pod down, and passes on as many of five bytes as it is told."""
        cases = "get*) echo pod/0 pod/1 ;; *pod/0*) exit 1 ;; *) printf $SENT; echo wrote 5 bytes >&2 ;;"
        kubectl = f'#!/bin/sh\ncase "$*" in {cases} esac'
        (self.folder / "kubectl").write_text(kubectl)
        (self.folder / "kubectl").chmod(0o700)
        backups = self.folder / "backups"
        backups.mkdir()
        for name in ["2001-01-01T000000Z.brokerd", "2002-01-01T000000Z.brokerd", "notes"]:
            (backups / name).write_text(name[:4])
        for sent, code, kept in [("cut", 1, ["2001", "2002", "note"]), ("whole", 0, ["2002", "whole", "note"])]:
            environment = os.environ | {"PATH": f"{self.folder}:{os.environ['PATH']}", "SENT": sent}
            done = subprocess.run(["sh", CHART / "files/backup.sh", "mqtt", backups, "2"], env=environment, capture_output=True)
            found = [file.read_text() for file in sorted(backups.iterdir())]
            self.assertEqual((done.returncode, found), (code, kept), done.stderr)


if __name__ == "__main__":
    unittest.main()
