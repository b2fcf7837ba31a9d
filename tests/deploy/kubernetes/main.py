"""Types the commands of docs/operations/kubernetes*.md on a real Kubernetes.

    python main.py BINARY [PART...]

The parts are `life` and the namespaces of PARTS; without any, all run except `autoscaling`.
"""

import sys
from concurrent.futures import ThreadPoolExecutor

import autoscaling
import founding
import kustomize
import lab as labs
import ownership
import pacing
import previous_release
import restoring
import rotation
import routine
import upgrades
from release import Release
from traffic import Traffic

# The token comes first: hooks and backups must work with the new one.
STEPS = [
    rotation.replace_token,
    routine.scale,
    routine.scale_by_hand,
    routine.add_edge_nodes,
    routine.grow_volumes,
    routine.restart,
    routine.evict,
    routine.lose_volume,
    routine.roll_back,
    routine.cut_power,
]


def life(new_release, others):
    """One cluster from its installation to its restore. `others` returns when the other parts have ended."""
    release = new_release("iot")
    routine.install(release)
    traffic = Traffic(release)
    for step in STEPS:
        if step is routine.cut_power:
            # It would hit them too.
            others()
        release.say(step.__name__)
        step(release, traffic)
        release.settles(voters=3)
        traffic.flows()
    release.say(f"{traffic.end()} messages were acknowledged, and none is missing")
    routine.states_are_equal(release)
    restoring.back_up(release)
    release.say("restores")
    login = traffic.devices[0].login
    with ThreadPoolExecutor() as pool:
        elsewhere = pool.submit(restoring.elsewhere, new_release("empty", helm=3), release, login)
        restoring.in_place(release, login)
        elsewhere.result()
    release.say("restored")


# Each has a namespace of its own. They run one after the other, beside `life`.
PARTS = {
    "founding": (founding.happens_once, 3),
    "helm-3": (upgrades.keep_what_was_set, 3),
    "helm-4": (upgrades.keep_what_was_set, 4),
    "rookery": (kustomize.applies, 4),
    "template": (kustomize.a_template_applies_repeatedly, 3),
    "owner-3": (ownership.changes_without_losing_pods, 3),
    "owner-4": (ownership.changes_without_losing_pods, 4),
    "pacing": (pacing.waits_for_replicas, 4),
    "previous": (previous_release.upgrades_and_rolls_back, 4),
    "autoscaling": (autoscaling.follows_the_load, 4),
}


def run_parts(new_release, names):
    for name in names:
        part, helm = PARTS[name]
        release = new_release(name, helm)
        part(release)
        release.say(part.__name__)


def main(binary, *chosen):
    if reason := labs.obstacle():
        print(f"not checked, because {reason}")
        return
    chosen = chosen or ["life", *(it for it in PARTS if it != "autoscaling")]
    releases = []
    with labs.started(binary) as lab:

        def new_release(namespace, helm=4):
            releases.append(Release(lab, namespace, helm))
            return releases[-1]

        try:
            with ThreadPoolExecutor() as pool:
                others = pool.submit(run_parts, new_release, [it for it in chosen if it != "life"])
                if "life" in chosen:
                    life(new_release, others.result)
                others.result()
        except Exception:
            print(*(it.describe() for it in releases), sep="\n")
            raise


if __name__ == "__main__":
    main(*sys.argv[1:])
