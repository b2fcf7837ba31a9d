"""What the chart renders for good, doubtful and invalid values, without a cluster."""

import pathlib
import subprocess
import unittest

import kubernetes_validate
import yaml
from manifests import VERSIONS, pod_template

CHART = pathlib.Path(__file__).resolve().parents[2] / "deploy/helm/rookery"
ALL_PODS = "--set=voters.replicas=0,restore.enabled=true,backup.enabled=true,backup.files.enabled=true"


def template(values, *flags):
    secrets = "--set=secrets.existingSecret=own,tls.secretName=own"
    command = ["helm", "template", "rookery", CHART, "--namespace=iot", secrets, "--values=-", *flags]
    return subprocess.run(command, input=values, capture_output=True, text=True, check=False)


def render(values, *flags):
    """The valid objects by `KIND/NAME`."""
    done = template(values, "--set=strictValues=true", *flags)
    assert done.returncode == 0, done.stderr
    objects = {f"{it['kind']}/{it['metadata']['name']}": it for it in yaml.safe_load_all(done.stdout) if it}
    for it in objects.values():
        kubernetes_validate.validate(it, VERSIONS[0], strict=True)
        assert it["metadata"]["namespace"] == "iot", it["metadata"]
    return objects


def pods(objects):
    return {it["metadata"]["name"]: pod_template(it) for it in objects.values() if pod_template(it)["spec"]}


def variables(pod):
    return {it["name"]: it.get("value") for it in pod["spec"]["containers"][0]["env"]}


class ChartValues(unittest.TestCase):
    def test_invalid_values_are_refused_by_name(self):
        cases = {
            "backup: {enabled: true, keep: 0}": "backup.keep must be an integer of at least 1",
            "voters: {replicas: three}": "voters.replicas must be an integer",
            "edge: {replicas: -1}": "edge.replicas must be an integer",
            "edge: {persistence: {size: 20GB}}": "edge.persistence.size must be a quantity",
            "edge: {tolerations: {key: a}}": "edge.tolerations must be a list",
            "edge: {autoscaling: true}": "edge.autoscaling must be a map",
            "edge: {autoscaling: {enabled: true, minReplicas: 9}}": "minReplicas must be from 1 to maxReplicas",
            "api: {service: {port: 70000}}": "api.service.port must be an integer from 1 to 65535",
            "api: {service: {loadBalancerSourceRanges: [office]}}": "api.service.loadBalancerSourceRanges must list",
            "mqtt: {service: {edgeOnly: true}}": "edgeOnly needs edge nodes",
            "ipFamilies: [IPv5]": "ipFamilies[0] must be one of IPv4, IPv6",
            "settings: {ROOKERY_LIMITS: {a: 1}}": "settings.ROOKERY_LIMITS must not be a map",
            "{strictValues: true, voter: {replicas: 5}}": "voter is not a value",
        }
        for values, error in cases.items():
            with self.subTest(values):
                self.assertIn(error, template(values).stderr)

    def test_values_that_a_working_release_may_have_get_warnings(self):
        done = template("""
            global: {anything: 1}
            voters: {replicas: "2"}
            api: {service: {sourceRanges: []}}
            dashboard: {enabled: "false"}
            backup: {keep: 0}
            mqtt: {plain: {port: 0}}
            edge: {autoscaling: {enabled: true, targetCPUUtilizationPercentage: 0}}
            drain: {terminationGracePeriodSeconds: 20}
            networkPolicy: {metricsFrom: [{name: monitoring}]}
        """)
        warned = [line.split()[2] for line in done.stdout.splitlines() if line.startswith("# WARNING")]
        expected = ["voters.replicas", "api.service.sourceRanges", "dashboard.enabled"]
        expected += ["drain.terminationGracePeriodSeconds", "networkPolicy.metricsFrom[0].name"]
        expected += ["backup.keep", "mqtt.plain.port", "edge.autoscaling"]
        self.assertCountEqual(warned, expected, done.stderr)
        self.assertIn("--timeout=10\n", done.stdout)

    def test_settings_keep_their_spelling(self):
        objects = render("{settings: {A: 1048576, B: false, C: [a, 'b,c'], D: 0.5, E: null}, image: {tag: 20270101}}")
        pod = pods(objects)["rookery"]
        self.assertEqual([variables(pod).get(it) for it in "ABCDE"], ["1048576", "false", '["a","b,c"]', "0.5", None])
        self.assertEqual(pod["spec"]["containers"][0]["image"], "rookery:20270101")

    def test_services_and_policies_restrict_what_they_are_told_to(self):
        objects = render("""
            ipFamilyPolicy: PreferDualStack
            mqtt: {service: &both {type: LoadBalancer, loadBalancerSourceRanges: [192.0.2.0/24], loadBalancerClass: a/b}}
            api: {service: *both}
            networkPolicy:
              metricsFrom: [{matchLabels: {a: b}}, {namespaceSelector: {matchLabels: {a: b}}}, {ipBlock: {cidr: 192.0.2.0/24}}]
              egress: {enabled: true, extraRules: [{ports: [{port: 5432}]}]}
        """)
        for name in ("Service/rookery", "Service/rookery-api"):
            spec = objects[name]["spec"]
            self.assertEqual((spec["loadBalancerSourceRanges"], spec["loadBalancerClass"]), (["192.0.2.0/24"], "a/b"))
        self.assertEqual({it["spec"]["ipFamilyPolicy"] for it in objects.values() if it["kind"] == "Service"}, {"PreferDualStack"})
        policy, namespace = objects["NetworkPolicy/rookery"]["spec"], {"namespaceSelector": {"matchLabels": {"a": "b"}}}
        self.assertEqual(policy["ingress"][-1]["from"], [namespace, namespace, {"ipBlock": {"cidr": "192.0.2.0/24"}}])
        self.assertEqual([rule["ports"][0]["port"] for rule in policy["egress"]], [53, 8550, 443, 5432])

    def test_jobs_follow_the_voters_and_all_pods_can_be_customized(self):
        objects = render("""
            commonLabels: {team: 7, app.kubernetes.io/name: other}
            podSecurityContext: {runAsUser: 1000680000}
            containerSecurityContext: {readOnlyRootFilesystem: false}
            jobs: {podAnnotations: {sidecar: false}}
            voters:
              priorityClassName: high
              nodeSelector: {pool: mqtt}
              tolerations: [{operator: Exists}]
              affinity: {nodeAffinity: {preferredDuringSchedulingIgnoredDuringExecution: []}, podAntiAffinity: {}}
              extraEnv: [{name: ROOKERY_LOG__FORMAT, value: text}]
              extraVolumes: [{name: extra, emptyDir: {}}]
              extraVolumeMounts: [{name: extra, mountPath: /extra}]
        """, ALL_PODS)
        made = pods(objects)
        for it in (*objects.values(), *made.values()):
            self.assertEqual(it["metadata"]["labels"]["team"], "7")
            self.assertIn("rookery", it["metadata"]["labels"]["app.kubernetes.io/name"])
        for spec in (it["spec"] for it in made.values()):
            self.assertEqual((spec["securityContext"]["runAsUser"], spec["securityContext"]["fsGroup"]), (1000680000, 10001))
            self.assertFalse(spec["containers"][0]["securityContext"]["readOnlyRootFilesystem"])
        voter = made["rookery"]["spec"]
        for job in (made[f"rookery-{it}"] for it in ("backup", "restore", "files")):
            self.assertEqual((job["spec"]["nodeSelector"], job["spec"]["tolerations"]), (voter["nodeSelector"], voter["tolerations"]))
            self.assertEqual((list(job["spec"]["affinity"]), job["metadata"]["annotations"]), (["nodeAffinity"], {"sidecar": "false"}))
        container = voter["containers"][0]
        self.assertEqual([it["value"] for it in container["env"] if it["name"] == "ROOKERY_LOG__FORMAT"], ["text"])
        self.assertEqual([voter["priorityClassName"], voter["volumes"][-1]["name"], container["volumeMounts"][-1]["name"]], ["high", "extra", "extra"])

    def test_a_restore_discards_the_queues_only_on_request(self):
        """The job could not restore a backup whose queues did not fit into the volume."""
        for value, expected in {"null": "--replace", "true": "--replace", "false": "--queues=false"}.items():
            job = pods(render(f"restore: {{queues: {value}}}", ALL_PODS))["rookery-restore"]
            self.assertEqual(job["spec"]["containers"][0]["args"][-1], expected)

    def test_only_voters_wait_for_a_machine_of_their_own(self):
        for value, expected in {"null": None, "1": None, "3": 3}.items():
            made = pods(render(f"voters: {{minMachines: {value}}}"))
            spreads = [made[it]["spec"]["topologySpreadConstraints"][-1] for it in ("rookery", "rookery-edge")]
            self.assertEqual([it.get("minDomains") for it in spreads], [expected, None])

    def test_stuck_and_outdated_pods_are_replaced(self):
        spec = render("")["StatefulSet/rookery"]["spec"]
        # A type alone brought deleted pods back in the old revision, and `rollingUpdate` made `OnDelete` patches invalid.
        self.assertNotIn("updateStrategy", spec)
        pod = spec["template"]["spec"]
        periods = [it["terminationGracePeriodSeconds"] for it in (pod, pod["containers"][0]["livenessProbe"])]
        self.assertEqual(periods, [300, 30])
        self.assertEqual(variables(spec["template"])["ROOKERY_PRE_STOP_S"], "270")

    def test_an_ip_block_that_may_not_see_clients_warns_but_never_fails(self):
        values = "{strictValues: true, networkPolicy: {apiFrom: [{ipBlock: {cidr: 192.0.2.0/24}}]}}"
        cases = {"ClusterIP": False, "LoadBalancer": True, "NodePort,api.service.externalTrafficPolicy=Local": False}
        for service, warns in cases.items():
            done = template(values, f"--set=api.service.type={service}")
            self.assertEqual((done.returncode, "WARNING: networkPolicy.apiFrom" in done.stdout), (0, warns), service)

    def test_more_voters_than_machines_warn_but_never_fail(self):
        for voters, warns in {"6, minMachines: 5": True, "5, minMachines: 5": False, "6": False}.items():
            done = template(f"{{strictValues: true, voters: {{replicas: {voters}}}}}")
            self.assertEqual((done.returncode, "WARNING: voters.replicas exceeds" in done.stdout), (0, warns), voters)

    def test_the_platform_can_assign_the_user(self):
        for flag in ("--set=podUser=platform", "--api-versions=security.openshift.io/v1"):
            printed = template("", ALL_PODS, flag).stdout
            self.assertIn("runAsNonRoot: true", printed)
            self.assertNotIn("10001", printed)

    def test_the_display_name_is_written_only_if_set(self):
        self.assertNotIn("DISPLAY_NAME", template("").stdout)
        named = pods(render('{displayName: "Plant 7: production", edge: {replicas: 1}}'))
        for name in "rookery", "rookery-edge":
            self.assertEqual(variables(named[name])["ROOKERY_CLUSTER__DISPLAY_NAME"], "Plant 7: production")

    def test_only_pods_behind_the_service_rebalance(self):
        cases = {
            "edge.replicas=2": 0,
            "rebalance.mode=always": 2,
            "edge.autoscaling.enabled=true": 2,
            "edge.autoscaling.enabled=true,mqtt.service.edgeOnly=true": 1,
            "edge.autoscaling.enabled=true,rebalance.mode=never": 0,
        }
        for values, sets in cases.items():
            done = template("", f"--set={values}")
            self.assertEqual((done.returncode, done.stdout.count("REBALANCE_RATE")), (0, sets), values)


if __name__ == "__main__":
    unittest.main()
