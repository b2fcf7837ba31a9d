//! What a generated log has from format 8 on: records of unusual form or size, which a compact layout could alter.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use sha2::{Digest as _, Sha256};

use super::certificates::{put_with, validity};
use super::{Generator, START};
use crate::domain::catalog::tests::provisioning::add_authority;
use crate::domain::catalog::tests::{create_registry, device};
use crate::domain::catalog::{
    Change, ChangeSubscriptions, Command, NewCertificate, OpenSession, Owner, SessionRequest, SetPermanent,
};
use crate::domain::credential::{CredentialReference, Fingerprint};
use crate::domain::device_type::DeviceType;
use crate::domain::id::{DeviceId, OperationId, RegistryId};
use crate::domain::labels::Labels;
use crate::domain::subscription::SubscriptionOptions;
use crate::mqtt::qos::QoS;

const CERTIFICATE_FORMS: usize = 14;
const PAYLOAD_BYTES: [usize; 10] = [1, 127, 128, 255, 256, 511, 512, 513, 2048, 70_000];
const LEVEL_BYTES: [usize; 7] = [1, 100, 127, 128, 240, 256, 900];
const LIST_LENGTHS: [usize; 5] = [0, 9, 128, 129, 300];

/// A content type, a user property and an expiry interval of an hour, in MQTT 5 encoding.
const PROPERTIES: &[u8] = b"\x03\0\x04text\x26\0\x01k\0\x01v\x02\0\0\x0e\x10";

impl Generator {
    pub(super) fn begin_format_8(&mut self) {
        for number in 0..2 * CERTIFICATE_FORMS {
            self.add_unusual_certificate(number % CERTIFICATE_FORMS);
        }
        for payload_bytes in PAYLOAD_BYTES {
            let command = self.unusual_message(payload_bytes);
            self.append(command.into_iter().collect());
        }
        for length in LIST_LENGTHS {
            self.sleep_with_subscriptions(length);
        }
    }

    pub(super) fn format_8_step(&mut self) {
        let id = self.any_device();
        match self.below(24) {
            0..4 => {
                let form = self.below(CERTIFICATE_FORMS);
                self.add_unusual_certificate(form);
            }
            4 => {
                let length = self.pick(&LIST_LENGTHS[..3]);
                self.sleep_with_subscriptions(length);
            }
            5 => self.perform(Change::PruneDevice { id: DeviceId::new(id) }),
            6 => {
                let mut put = put_with(&id, "r1", Vec::new());
                put.attributes.labels = Some(Labels::default());
                put.attributes.kept_labels = vec!["site".into()];
                let put = self.put_now(put);
                self.append(vec![put]);
            }
            7 if self.format >= 9 => {
                let recent = (self.serial.saturating_sub(40)..self.serial).map(|it| format!("o{it}"));
                self.append(vec![Command::DiscardOperations(recent.map(OperationId::new).collect())]);
            }
            _ => {
                let payload_bytes = self.pick(&[0, 1, 30, 300, 512, 513, 600]);
                let command = self.unusual_message(payload_bytes);
                self.append(command.into_iter().collect());
            }
        }
    }

    /// Deletes a registry whose certificates become restorable, and lets the operation history expire.
    pub(super) fn end_format_9(&mut self) {
        let (registry, id) = (RegistryId::new("r3"), DeviceId::new("t0"));
        self.perform(create_registry("r3", ""));
        self.append(vec![add_authority("r3")]);
        self.perform(Change::CreateDevice(device("t0", "r3")));
        let certificate = unusual_certificate(self.next_serial(), 0);
        self.perform(Change::AddCertificate { owner: Owner::Device(id.clone()), certificate });
        self.perform(Change::DeleteDevice { id });
        self.perform(Change::DeleteRegistry { id: registry });
        self.now = self.now.plus_seconds(31 * 86_400);
        for _ in 0..3 {
            self.append(vec![Command::Tick { now: self.now }]);
        }
    }

    fn add_unusual_certificate(&mut self, form: usize) {
        let (id, certificate) = (self.any_device(), unusual_certificate(self.next_serial(), form));
        if self.catalog.device(&id).is_none() {
            return;
        }
        let credential = CredentialReference::Certificate(certificate.digest);
        self.perform(Change::AddCertificate { owner: Owner::Device(DeviceId::new(&id)), certificate });
        if self.one_in(2) {
            let open = OpenSession { credential, notes_use: true, ..self.clean_open(&id, "c") };
            self.connect(open);
        }
    }

    /// A device has few distinct topics, so that large messages replace small ones, and the reverse.
    fn unusual_message(&mut self, payload_bytes: usize) -> Option<Command> {
        let (id, is_custom) = (self.any_device(), self.one_in(3));
        let level = self.pick(&["x", "x", "x", "é"]).repeat(self.pick(&LEVEL_BYTES));
        let level = &level[..level.len().min(900)];
        let topic =
            if is_custom { format!("site/riga/{level}") } else { format!("$devices/{id}/state/{level}") };
        Some(Command::SetPermanent(SetPermanent {
            space: self.catalog.principal(&id)?.space(),
            topic: topic.into(),
            payload: (0..=u8::MAX).cycle().take(payload_bytes).collect(),
            properties: Bytes::from_static(if self.one_in(3) { PROPERTIES } else { b"" }),
            qos: self.pick(&[QoS::AtMostOnce, QoS::AtLeastOnce, QoS::ExactlyOnce]),
            at: self.now,
            origin: None,
            publisher: (is_custom && self.one_in(2)).then(|| DeviceId::new(id)),
            tag: None,
        }))
    }

    /// A new device subscribes to `length` filters with all options, wakes once more, and stays offline.
    fn sleep_with_subscriptions(&mut self, length: usize) {
        let id = self.add_scenario_device(DeviceType::Device);
        let client_id = self.pick(&[id.clone(), "ж".repeat(12), "c".repeat(300)]);
        for first in [0, length / 2] {
            let mut open = self.persistent_open(&id, &client_id);
            open.request = open.request.map(|it| SessionRequest { expiry_s: 100_000, ..it });
            open.peer = self.pick(&[None, open.peer, Some([0x2001, 0xdb8, 0, 0, 0, 0, 0, 1].into())]);
            self.connect(open.clone());
            let subscription = |number: usize| {
                let qos = [QoS::AtMostOnce, QoS::AtLeastOnce, QoS::ExactlyOnce][number % 3];
                let identifier = (number % 5 == 4).then_some(number as u32 * 100_000);
                let options = SubscriptionOptions::new(qos, (number % 4) as u8, identifier);
                (format!("$devices/{id}/commands/{}/#", number * 7 % 1000).into(), options.unwrap())
            };
            let added: Vec<_> = (first..first + length.div_ceil(2)).map(subscription).collect();
            let change = ChangeSubscriptions {
                id: open.id,
                epoch: open.epoch,
                wants_stored: vec![false; added.len()],
                added,
                removed: Vec::new(),
                subscriptions_max: 1000,
            };
            self.append(vec![Command::ChangeSubscriptions(change), self.disconnect(&open, None)]);
        }
    }
}

/// A certificate of one of two issuers, in one of the forms that releases have stored.
fn unusual_certificate(serial: u32, form: usize) -> NewCertificate {
    let der = issued(serial);
    let usual = section(&der, 64);
    let text = match form {
        0 | 1 => usual,
        2 => usual.replace('\n', "\r\n"),
        3 => usual.trim_end().to_owned(),
        4 => section(&der, 76),
        5 => section(&der, usize::MAX),
        6 => usual + &section(&issued(1), 64),
        7 => (usual + "\n" + &section(&issued(2), 76)).replace('\n', "\r\n"),
        8 => usual.replace('\n', "\n  "),
        9 => usual.replace('=', ""),
        10 => format!("subject=CN=счётчик\n{usual}end of file"),
        11 => usual.replacen('\n', "\r\n", 2),
        12 => section(&der[..der.len() - 9], 64),
        _ => String::new(),
    };
    let digest: [u8; 32] = Sha256::digest(&der).into();
    let fingerprint = Fingerprint::from_sha1(digest.first_chunk().unwrap());
    NewCertificate { digest, fingerprint, certificate_data: text.into() }
}

/// DER with the structure of a certificate. The length varies, and with it the Base64 padding.
fn issued(serial: u32) -> Vec<u8> {
    let noise = |part: u8| Sha256::digest([&serial.to_be_bytes()[..], &[part]].concat()).to_vec();
    let element = |tag: u8, content: &[u8]| match u8::try_from(content.len()) {
        Ok(length @ ..0x80) => [&[tag, length], content].concat(),
        _ => [&[tag, 0x82][..], &(content.len() as u16).to_be_bytes(), content].concat(),
    };
    let issuer = format!("O=Example Meters, OU=Factory {}, CN=Device CA", serial % 2);
    let signed = [
        element(0x02, &noise(0)[..8 + serial as usize % 3]),
        element(0x30, b"ecdsa-with-SHA256"),
        element(0x30, issuer.as_bytes()),
        validity(START.seconds() + u64::from(serial % 50) * 3600, 365 * 86_400),
        element(0x30, format!("O=Example Meters, CN=meter-{serial:07}").as_bytes()),
        element(0x30, &[noise(1), noise(2)].concat()),
    ];
    element(0x30, &[element(0x30, &signed.concat()), element(0x03, &[noise(3), noise(4)].concat())].concat())
}

fn section(der: &[u8], columns: usize) -> String {
    let digits = STANDARD.encode(der);
    let lines: Vec<_> = digits.as_bytes().chunks(columns).map(String::from_utf8_lossy).collect();
    format!("-----BEGIN CERTIFICATE-----\n{}\n-----END CERTIFICATE-----\n", lines.join("\n"))
}
