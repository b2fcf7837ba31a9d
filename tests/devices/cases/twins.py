"""Twins: patches of the config, and its difference from the state."""

import json
import pathlib
from concurrent.futures import ThreadPoolExecutor

import grpc
from fleet_calls import Fleet
from google.protobuf import descriptor_pb2, descriptor_pool, message_factory
from nodes import TOKEN, cluster
from plant import REGISTRY
from rest import ABORTED, FAILED_PRECONDITION, INVALID_ARGUMENT, NOT_FOUND, Api, moment
from stage import HOST, PATIENCE_S, same, until

PATCH, CONFIG = ("PATCH", "devices/d1/twin"), "$devices/d1/config"
DESCRIPTORS = pathlib.Path(__file__).resolve().parents[3] / "proto/src/generated/descriptors.bin"

# Original, patch and result: the examples of RFC 7396, appendix A, in which all three are objects.
MERGES = [
    ({"a": "b"}, {"a": "c"}, {"a": "c"}),
    ({"a": "b"}, {"b": "c"}, {"a": "b", "b": "c"}),
    ({"a": "b"}, {"a": None}, {}),
    ({"a": "b", "b": "c"}, {"a": None}, {"b": "c"}),
    ({"a": ["b"]}, {"a": "c"}, {"a": "c"}),
    ({"a": "c"}, {"a": ["b"]}, {"a": ["b"]}),
    ({"a": {"b": "c"}}, {"a": {"b": "d", "c": None}}, {"a": {"b": "d"}}),
    ({"a": [{"b": "c"}]}, {"a": [1]}, {"a": [1]}),
    ({"e": None}, {"a": 1}, {"e": None, "a": 1}),
    ({}, {"a": {"bb": {"ccc": None}}}, {"a": {"bb": {}}}),
    # Its other examples, one level down.
    ({"x": ["a", "b"]}, {"x": ["c", None]}, {"x": ["c", None]}),
    ({"x": {"a": "b"}}, {"x": ["c"]}, {"x": ["c"]}),
    ({"x": [1, 2]}, {"x": {"a": "b", "c": None}}, {"x": {"a": "b"}}),
]

# Config, state and difference.
DIFFERENCES = [
    ({"a": 1, "b": 2}, {"a": 1, "b": 3}, {"b": 2}),
    ({"a": 1}, {}, {"a": 1}),
    ({"a": 1}, {"a": 1, "further": 2}, {}),
    ({"a": 30, "b": [1]}, {"a": 30.0, "b": [1.0]}, {}),
    ({"a": 1, "b": True}, {"a": "1", "b": 1}, {"a": 1, "b": True}),
    ({"a": 2**53 + 1}, {"a": 2**53}, {"a": 2**53 + 1}),
    ({"a": {"b": 1, "c": 2}}, {"a": {"b": 1, "c": 3, "d": 4}}, {"a": {"c": 2}}),
    ({"a": {"b": 1}}, {"a": {"b": 1, "c": 2}}, {}),
    ({"a": {"b": 1}}, {"a": 1}, {"a": {"b": 1}}),
    ({"a": [1, 2]}, {"a": [1, 2, 3]}, {"a": [1, 2]}),
    ({"a": [{"b": 1}]}, {"a": [{"b": 1, "c": 2}]}, {"a": [{"b": 1}]}),
]


def version(twin):
    return int(twin.get("configVersion", 0))


def configs(device):
    return [json.loads(it) for it in device.payloads()]


def merge_patches(stage):
    fleet = Fleet(stage)
    for original, patch, result in MERGES:
        fleet.publish(CONFIG, original)
        same((patch, fleet.patch(patch)["config"], fleet.twin()["config"]), (patch, result, result))


def difference(stage):
    fleet = Fleet(stage)
    empty = fleet.twin()
    same((empty["config"], empty["state"], version(empty), empty["inSync"]), (None, None, 0, True))
    same(fleet.patch({"a": 1})["difference"], {"a": 1})
    # A key that the JSON library reserves was rejected in a request, and turned a response's documents into strings.
    reserved = {"a": {"$serde_json::private::RawValue": "1"}}
    same([fleet.patch(reserved)["config"], fleet.node.json("twin", "get", "d1")["config"]], [reserved, reserved])
    for config, state, expected in DIFFERENCES:
        fleet.patch(config, replace=True)
        fleet.report(state)
        twin = fleet.twin()
        same([twin[it] for it in ("config", "state", "difference", "inSync")], [config, state, expected, not expected])
    assert moment(twin["configTime"]) <= moment(twin["stateTime"]), twin
    fleet.api.refused(NOT_FOUND, "GET", "devices/nobody/twin")


def a_sleeping_device_comes_into_sync(stage):
    fleet = Fleet(stage)
    fleet.patch({"interval": 60, "unit": "s"})
    assert not fleet.patch({"interval": 30})["inSync"]
    device = fleet.connect().subscribe("$me/device/config")
    until(device.heard, "the config")
    same(configs(device), [{"interval": 30, "unit": "s"}])
    device.publish(configs(device)[0] | {"firmware": "2.0"}, topic="$me/device/state")
    assert fleet.twin()["inSync"]
    fleet.patch({"unit": None})
    until(lambda: configs(device)[-1] == {"interval": 30}, device.heard)


def digits(stage):
    fleet = Fleet(stage)
    numbers = '"a":30,"b":30.0,"c":1.50,"d":123456789012345678901234567890,"e":0.10000000000000000001'
    assert numbers in "".join(fleet.api.text(*PATCH, f'{{"config":{{{numbers}}}}}').split())
    fleet.patch({"f": 1})
    fleet.connect().subscribe(CONFIG).until_got(f'{{{numbers},"f":1}}'.encode())
    fleet.report(f"{{{numbers}}}".encode())
    same("".join(fleet.api.text("GET", "devices/d1/twin").split()).count(numbers), 2)


def parts(stage):
    fleet = Fleet(stage)
    device = fleet.connect().subscribe(f"{CONFIG}/#")
    fleet.patch({"main": 1})
    fleet.patch({"version": "2.1"}, part="firmware")
    same(fleet.api.call(*PATCH, {"config": {"url": "u"}}, part="firmware")["part"], "firmware")
    fleet.api.call(*PATCH, {"config": {"deep": 1}}, part="a/b")
    device.message(b'{"deep":1}')
    same([topic.removeprefix(CONFIG) for topic, _ in device.heard()], ["", "/firmware", "/firmware", "/a/b"])
    fleet.report({"version": "2.0", "url": "u"}, part="firmware")
    same(fleet.twin(part="firmware")["difference"], {"version": "2.1"})
    same((fleet.twin()["config"], fleet.twin()["state"]), ({"main": 1}, None))
    for part in ("#", "a/+"):
        fleet.api.refused(INVALID_ARGUMENT, *PATCH, {"config": {}, "part": part})


def if_version(stage):
    fleet = Fleet(stage)
    fleet.api.refused(ABORTED, *PATCH, {"config": {"a": 0}, "ifVersion": 1})
    first = version(fleet.patch({"a": 1}, ifVersion=0))
    fleet.api.refused(ABORTED, *PATCH, {"config": {"a": 0}, "ifVersion": 0})
    second = version(fleet.patch({"a": 2}, ifVersion=first))
    fleet.connect(REGISTRY).publish({"a": 3}, topic=CONFIG)
    # Even if it would change nothing.
    for config in ({"a": 0}, {"a": 3}):
        fleet.api.refused(ABORTED, *PATCH, {"config": config, "ifVersion": second})
    before = fleet.twin()
    assert 0 < first < second < version(before) and before["config"] == {"a": 3}, before
    fleet.restart()
    same(fleet.twin(), before)


def replace_and_no_object(stage):
    fleet = Fleet(stage)
    for payload in (b"interval=30", b"[1]", b"7", b"\xff", b'{"a":'):
        fleet.publish(CONFIG, payload)
        fleet.report(payload)
        twin = fleet.twin()
        same((twin["config"], twin["state"]), (None, None))
        fleet.api.refused(FAILED_PRECONDITION, *PATCH, {"config": {"a": 1}})
        same(fleet.patch({"a": 1}, replace=True, ifVersion=version(twin))["config"], {"a": 1})
    same(fleet.patch({"b": 2}, replace=True)["config"], {"b": 2})
    for config in ("[1]", "7", "null", '{"a":' * 100 + "1" + "}" * 100):
        fleet.api.refused(INVALID_ARGUMENT, *PATCH, f'{{"config":{config}}}')
    same(fleet.twin()["config"], {"b": 2})


def an_ineffective_patch_publishes_nothing(stage):
    fleet, config = Fleet(stage), {"b": {"c": 2}, "a": 1}
    # With spaces and unsorted keys, as a patch would not write it.
    fleet.publish(CONFIG, config)
    device, before = fleet.connect().subscribe(CONFIG), version(fleet.twin())
    for patch in ({}, {"a": 1}, {"absent": None}, {"b": {}}, config):
        same((patch, version(fleet.patch(patch))), (patch, before))
    same(version(fleet.patch(config, replace=True)), before)
    fleet.patch({"b": None})
    device.until_got(json.dumps(config).encode(), b'{"a":1}')


def documents_are_text_in_grpc(stage):
    fleet, pool = Fleet(stage), descriptor_pool.DescriptorPool()
    for file in descriptor_pb2.FileDescriptorSet.FromString(DESCRIPTORS.read_bytes()).file:
        pool.Add(file)
    request, twin = (
        message_factory.GetMessageClass(pool.FindMessageTypeByName(f"rookery.devices.v1.{name}"))
        for name in ("UpdateTwinRequest", "Twin")
    )
    trust = grpc.ssl_channel_credentials((fleet.node.data / "pki/ca.pem").read_bytes())
    address, options = f"{HOST}:{fleet.node.ports['api']}", [("grpc.enable_http_proxy", 0)]
    channel = stage.enter_context(grpc.secure_channel(address, trust, options))
    method = channel.unary_unary("/rookery.devices.v1.TwinService/Update", request.SerializeToString, twin.FromString)

    def update(config):
        def attempt():
            metadata = [("authorization", f"Bearer {TOKEN}")]
            call = method.future(request(device_id="d1", config=config), PATIENCE_S, metadata)
            return call.code() != grpc.StatusCode.UNAVAILABLE and call

        return until(attempt, "an answer")

    answer = update('{"b": 1.0, "a": 30}').result()
    same((answer.config, answer.state, answer.difference), ('{"a":30,"b":1.0}', "null", '{"a":30,"b":1.0}'))
    same((fleet.twin()["config"], version(fleet.twin())), ({"a": 30, "b": 1.0}, answer.config_version))
    same([update(it).code() for it in ("{", "[]", "{} {}")], [grpc.StatusCode.INVALID_ARGUMENT] * 3)


def concurrent_patches(stage):
    """100 through three nodes keep all keys, while a device that connects again and again ends with the last config."""
    nodes, count = cluster(stage, long_lease=True), 100
    fleet, seen = Fleet(stage, nodes[0]), []
    fleet.patch({"first": 0})

    def patch(number):
        return Api(nodes[number % 3]).call(*PATCH, {"config": {f"k{number}": number}})

    with ThreadPoolExecutor(count) as threads:
        calls = [threads.submit(patch, number) for number in range(count)]
        while True:
            device = fleet.connect(node=nodes[len(seen) % 3], client_id="pump").subscribe(CONFIG)
            seen.append(device)
            until(device.heard, "the stored config")
            if sum(it.done() for it in calls) > count * 3 // 4:
                break
    expected = {"first": 0} | {f"k{number}": number for number in range(count)}
    same(len({version(it.result()) for it in calls}), count)
    for node in nodes:
        same(Api(node).get("devices/d1/twin")["config"], expected)
    until(lambda: configs(device)[-1] == expected, lambda: f"the last config, not {configs(device)[-1]}")
    sizes = [len(config) for it in seen for config in configs(it)]
    same(sizes, sorted(sizes))
