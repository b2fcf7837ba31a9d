"""The reference for topic rules, written from the manual, and random rules to compare with it.

The reference knows no aliases, labels from claims or own topics of devices. An identity's name equals its ID, and its
`topics` are the list of its login, by action."""

import itertools
import re
from collections import namedtuple

Identity = namedtuple("Identity", "id type labels client_id topics", defaults=("", None))
EXCEPT, LISTED = "{except}", "{listed}"
GRANTABLE = {
    "publish": ["$devices/+/commands/#", "$devices/+/config/#", "$registries/+/commands/#", "$registries/+/config/#"],
    "subscribe": [
        *(f"{family}/+/{kind}/#" for family in ("$devices", "$registries") for kind in ("events", "state", "config")),
        "$lifecycle/+/+",
        "$monitoring/+/json",
    ],
}


def intersect(left, right):
    """The filter of the topics that both filters match, or None. A leading wildcard matches no `$` topic."""
    if left.startswith("$") != right.startswith("$"):
        return None
    left, right, both = left.split("/"), right.split("/"), []
    for at, (one, other) in enumerate(itertools.zip_longest(left, right)):
        if "#" in (one, other):
            return "/".join(both + (right if one == "#" else left)[at:])
        if None in (one, other) or (one != other and "+" not in (one, other)):
            return None
        both.append(other if one == "+" else one)
    return "/".join(both)


def matches(pattern, topic):
    return intersect(pattern, topic) == topic


def value(who, key):
    if key == "client_id":
        return who.client_id if re.fullmatch(r"[^$/+#][^/+#]*", who.client_id) else None
    return {"id": who.id, "name": who.id, "type": who.type}.get(key) or who.labels.get(key.removeprefix("label."))


def expand(pattern, who):
    if not all(value(who, key) for key in re.findall(r"\{(.*?)\}", pattern)):
        return None
    return re.sub(r"\{(.*?)\}", lambda found: value(who, found[1]), pattern)


def split_condition(pattern):
    found = re.fullmatch(r"(\$\w+)/\[(.+?)=(.+?)\](.*)", pattern)
    return ((found[2], found[3]), f"{found[1]}/+{found[4]}") if found else (None, pattern)


def names_config(text):
    return bool(re.match(r"\$(devices|registries)/[^/]+/config(/|$)", text))


def rights(rules, who, action, only_config):
    """Yields the label condition or None, the filter, the exceptions, and whether the login must list the topic."""
    for rule in rules:
        if any(value(who, key) != wanted for key, wanted in ({"type": "device"} | rule.get("devices", {})).items()):
            continue
        entries = rule.get(action, [])
        exceptions = [expand(entry.removeprefix(EXCEPT), who) for entry in entries if entry.startswith(EXCEPT)]
        if None not in exceptions:
            patterns = [it for it in entries if not it.startswith(EXCEPT) and (names_config(it) or not only_config)]
            for entry in patterns:
                if pattern := expand(entry.removeprefix(LISTED), who):
                    yield *split_condition(pattern), exceptions, entry.startswith(LISTED)


def allowed(rules, fleet, who, action, topic):
    """Whether the rules permit the action. `fleet` maps IDs to the identities of the registry."""
    met = [None]
    if topic.startswith("$"):
        if who.type == "device" or not any(matches(pattern, topic) for pattern in GRANTABLE[action]):
            return False
        target = fleet.get(topic.split("/")[1])
        if target and target.type == "device":
            met += target.labels.items()
        elif topic.startswith(("$devices/", "$monitoring/")):
            return False
    is_listed = any(matches(it, topic) for it in (who.topics or {}).get(action, []) if not it.startswith("$"))
    granted = rights(rules, who, action, action == "subscribe" and names_config(topic))
    return any(
        condition in met
        and matches(pattern, topic)
        and not any(matches(it, topic) for it in exceptions)
        and (is_listed or not needs_list)
        for condition, pattern, exceptions, needs_list in granted
    )


class Generator:
    def __init__(self, chance, registry):
        self.chance, self.pick, self.registry = chance, chance.choice, registry

    def labels(self):
        values = {"site": ["a", "b"], "owner": ["u1", "u1", "u2", "s1"], "kind": ["config", "state"]}
        return {key: self.pick(it) for key, it in values.items() if self.chance.random() < 0.8}

    def client_id(self):
        return self.pick(["a", "a", "b", "!c", "+", "a/b", "$devices"])

    def custom(self, *more):
        levels = [self.pick(["a", "b", "+", *more]) for _ in range(self.chance.randrange(3))]
        return "/".join(levels + ([] if levels and self.chance.random() < 0.5 else ["#"]))

    def topic_list(self):
        """None for a login with a password."""
        if self.chance.random() < 0.2:
            return None
        entries = [self.custom("d1", "{id}") for _ in range(4)] + ["a/a", "a/b", "b/+", "$devices/#"]
        return {action: self.chance.sample(entries, self.chance.randrange(5)) for action in GRANTABLE}

    def next_topic_list(self, topics):
        """The list with which a session resumes: usually a shorter one."""
        if not topics or self.chance.random() < 0.3:
            return self.topic_list()
        return {action: self.chance.sample(it, len(it) // 2) for action, it in topics.items()}

    def built_in(self, *more):
        family = self.pick(["$devices"] * 5 + ["$lifecycle", "$registries", "$monitoring", "$monitoring"])
        owner = self.pick(["+", self.registry] if family == "$registries" else ["+", "+", "d1", *more])
        rests = ["#", "#", "+", "events/#", "state", "state/#", "commands/#", "config/a", "config/#", "+/a"]
        rests = {"$lifecycle": rests[:3], "$monitoring": ["#", "+", "json"]}.get(family, rests)
        return f"{family}/{owner}/{self.pick(rests)}"

    def pattern(self, action, is_application):
        if not is_application or self.chance.random() < 0.3:
            return self.pick(["", LISTED]) + self.custom("{id}", "{label.site}", "{client_id}")
        if self.chance.random() < 0.1:
            return "$devices/+/{label.kind}/#"
        while True:
            pattern = self.built_in("[owner={name}]", "[owner={id}]", "[site={label.site}]", "[site=a]")
            if any(intersect(split_condition(pattern)[1], it) for it in GRANTABLE[action]):
                return pattern

    def exception(self, is_application):
        is_built_in = is_application and self.chance.random() < 0.6
        return EXCEPT + (self.built_in("d1-1") if is_built_in else self.custom("{id}", "{label.site}"))

    def rule(self):
        typed = self.pick([{}, {"type": "device"}, *[{"type": "user"}, {"type": "service"}] * 2])
        rule = {"devices": typed | self.pick([{}, {}, {}, {}, {"label.site": "a"}, {"name": "u1"}])}
        is_application = typed.get("type", "device") != "device"
        for action in GRANTABLE:
            entries = {self.pattern(action, is_application) for _ in range(self.chance.randint(1, 3))}
            if is_application and action == "subscribe" and self.chance.random() < 0.7:
                level = self.pick(["+", "[owner={name}]", "[site={label.site}]"])
                entries.add(self.pick([f"$devices/{level}/config/#", f"$monitoring/{level}/json"]))
            if self.chance.random() < 0.4:
                entries.add(LISTED + self.pick(["#", "#", "a/#", "+/+"]))
            entries |= {self.exception(is_application) for _ in range(self.chance.randrange(3))}
            rule[action] = self.chance.sample(sorted(entries), len(entries))
        return rule

    def filter(self, who):
        return self.built_in("d1-1") if who.type != "device" and self.chance.random() < 0.7 else self.custom("d1")
