"""The calls that the Terraform provider makes by its sources, replayed. The provider itself does not run here."""

import json
import os
import pathlib
import subprocess
import tempfile
import uuid

import grpc
from google.protobuf import descriptor_pool, json_format, message_factory
from session import PASSWORD, ApiTest, make_certificate
from test_twins import METHODS

# What a refresh writes into the state.
REFRESHED = ("name", "description", "labels", "created_at", "folder_id", "registry_id", "log_options")


def unpacked(packed):
    kind = descriptor_pool.Default().FindMessageTypeByName(packed.TypeName())
    return message_factory.GetMessageClass(kind).FromString(packed.value)


def state(fields):
    return {key: fields[key] for key in REFRESHED if key in fields}


class Provider(ApiTest):
    def call(self, method, **fields):
        found = METHODS[method]
        request, response = map(message_factory.GetMessageClass, (found.input_type, found.output_type))
        path = f"/{found.containing_service.full_name}/{found.name}"
        stub = self.api.channel.unary_unary(path, request.SerializeToString, response.FromString)
        marks = [(key, str(uuid.uuid4())) for key in ("idempotency-key", "x-request-id", "x-client-trace-id")]
        return stub(request(**fields), metadata=marks)

    def change(self, method, **fields):
        """Returns the metadata of the first answer. The SDK insists on the types that the method was published with."""
        first = self.call(method, **fields)
        polled = self.call("Operation.Get", operation_id=first.id)
        options = {field.full_name: value for field, value in METHODS[method].GetOptions().ListFields()}
        promised = options["yandex.cloud.api.operation"]
        self.assertTrue(polled.done)
        self.assertEqual(unpacked(first.metadata).DESCRIPTOR.name, promised.metadata)
        self.assertEqual(unpacked(polled.response).DESCRIPTOR.name, promised.response.split(".")[-1])
        return unpacked(first.metadata)

    def read(self, kind, own):
        return state(json_format.MessageToDict(self.call(f"{kind}.Get", **own), preserving_proto_field_name=True))

    def certificates(self, kind, own):
        """Fingerprints by text: a certificate whose text is not that of the configuration is deleted and added again."""
        listed = self.call(f"{kind}.ListCertificates", **own).certificates
        return {each.certificate_data: each.fingerprint for each in listed}

    def life(self, kind, parent, before, after):
        """Create, read, the data source, update and delete."""
        # A here document ends with an empty line.
        kept, old, new = (make_certificate()[0] + "\n" for _ in range(3))
        before = {"name": "tf-one", "description": "first", "labels": {"tf-label": "a", "empty": ""}} | before
        given = [{"certificate_data": text} for text in (kept, old)]
        key = f"{kind.lower()}_id"
        own = {key: getattr(self.change(f"{kind}.Create", **parent, **before, certificates=given), key)}
        if kind != "Broker":
            self.change(f"{kind}.AddPassword", **own, password="0123456789_abcd")
        fixed = parent | {"created_at": self.read(kind, own)["created_at"]}
        self.assertEqual(self.read(kind, own), state(fixed | before))

        # Names are looked up in the list of the folder, those of devices too.
        [(_, listed)] = self.call(f"{kind}.List", folder_id=self.folder, page_size=100).ListFields()
        self.assertEqual([each.id for each in listed if each.name == "tf-one"], [own[key]])

        after = {"name": "tf-one_updated", "description": "second", "labels": {"other": "b"}} | after
        self.change(f"{kind}.Update", **own, **after, update_mask={"paths": list(after)})
        self.change(f"{kind}.DeleteCertificate", **own, fingerprint=self.certificates(kind, own)[old])
        self.change(f"{kind}.AddCertificate", **own, certificate_data=new)
        self.assertEqual(self.certificates(kind, own).keys(), {kept, new})
        for password in self.call(f"{kind}.ListPasswords", **own).passwords:
            self.change(f"{kind}.DeletePassword", **own, password_id=password.id)
            self.change(f"{kind}.AddPassword", **own, password=PASSWORD)
        self.assertEqual(self.read(kind, own), state(fixed | after))
        last = self.call(f"{kind}.Get", **own)

        self.change(f"{kind}.Delete", **own)
        for method in ("Get", "Delete"):
            self.refused(grpc.StatusCode.NOT_FOUND, self.call, f"{kind}.{method}", **own)
        return last

    def test_registries_and_brokers(self):
        before = {"log_options": {"log_group_id": "e23group", "min_level": "ERROR"}}
        after = {"log_options": {"disabled": True, "folder_id": "b1glogs", "min_level": "DEBUG"}}
        for kind in ("Registry", "Broker"):
            with self.subTest(kind):
                self.life(kind, {"folder_id": self.folder}, before, after)

    def test_devices(self):
        before, after = ({"topic_aliases": {alias: "$devices/{id}/events"}} for alias in ("old/", "new/"))
        last = self.life("Device", {"registry_id": self.create_registry().id}, before, after)
        self.assertEqual(last.topic_aliases, {"new/": f"$devices/{last.id}/events"})

    def test_a_password_may_be_added_again(self):
        """If one of a registry's passwords is replaced, the provider deletes none and adds all."""
        registry = self.create_registry().id
        for password in (PASSWORD, "0123456789_abcd", PASSWORD, "0123456789_updated"):
            self.change("Registry.AddPassword", registry_id=registry, password=password)

    def test_an_empty_log_group_is_taken(self):
        """The provider sends that for log options which name a folder."""
        self.change("Registry.Create", folder_id=self.folder, log_options={"log_group_id": "", "min_level": "INFO"})

    def exported(self):
        """Kinds and objects, as `yc --format json` has listed them when the old state was written."""
        logs = [
            {"log_group_id": "e23group", "min_level": "ERROR"},
            {"folder_id": "b1glogs", "disabled": True, "min_level": "TRACE"},
            {"folder_id": self.folder, "min_level": "INFO"},
            {"folder_id": self.folder},
        ]
        spaces = [{"folder_id": self.folder, "log_options": log} for log in logs]
        objects = [(kind, space) for kind in ("Registry", "Broker") for space in spaces]
        objects.append(("Device", {"registry_id": f"are{self.folder}n0"}))
        for number, (kind, fields) in enumerate(objects):
            common = {
                "id": f"are{self.folder}n{number}",
                "name": f"old_{number}",
                "description": ' Цех №7: "boiler" # 1\n',
                "labels": {"empty": "", "number": "007", "flag": "true"},
                "created_at": "2021-05-28T16:08:30.938Z",
            }
            yield kind, common | fields

    def test_an_imported_fleet_reads_as_the_old_state(self):
        exported = list(self.exported())
        owners = [{f"{kind.lower()}_id": fields["id"]} for kind, fields in exported]
        certificates = [own | {"certificate_data": make_certificate()[0] + "\n"} for own in owners]
        with tempfile.TemporaryDirectory() as directory:
            export = pathlib.Path(directory, "iot-export")
            export.mkdir()
            for kind, name in (("Registry", "registries"), ("Device", "devices"), ("Broker", "brokers")):
                (export / f"{name}.json").write_text(json.dumps([fields for of, fields in exported if of == kind]))
            (export / "certificates.json").write_text(json.dumps(certificates))
            node = ["--endpoint", os.environ["ROOKERY_TEST_API"], "--data-dir", os.environ["ROOKERY_TEST_DATA"]]
            for words in (["import", "yandex", "iot-export", "--out", "fleet"], ["apply", "-f", "fleet", *node]):
                subprocess.run([os.environ["ROOKERY_TEST_PROGRAM"], *words], cwd=directory, check=True)
        for (kind, fields), own, certificate in zip(exported, owners, certificates):
            with self.subTest(f"{kind} {fields['name']}"):
                self.assertEqual(self.read(kind, own), state(fields))
                self.assertEqual(list(self.certificates(kind, own)), [certificate["certificate_data"]])
