//! Compares a running Mosquitto with Rookery after importing the same files.

use std::collections::BTreeSet;
use std::io::{BufRead as _, BufReader};
use std::net::{SocketAddr, TcpListener};
use std::process::{Child, Command, Stdio};

use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use rookery_harness::client::Client;
use rookery_harness::janitor;
use rookery_harness::packet::Connect;
use rookery_harness::runtime::run;
use serde_json::{Value, json};

use super::{Comparison, HASH, Migration, Tally, node, seeds, topics_of};
use crate::PASSWORD;

const USERS: usize = 4;

/// A broker with two listeners: one with the files, and one without any checks, for an observer.
pub(super) struct Mosquitto {
    process: Child,
    pub(super) guarded: SocketAddr,
    open: SocketAddr,
}

impl Mosquitto {
    /// Writes `mosquitto.conf` with these options for the guarded listener.
    pub(super) fn start(migration: &Migration, options: &str) -> Self {
        let mut log = String::new();
        // Another test may take a port between the look and the start.
        for _ in 0..5 {
            let [guarded, open] = [(); 2]
                .map(|()| TcpListener::bind("127.0.0.1:0").expect("a port is free"))
                .map(|listener| listener.local_addr().expect("it is bound"));
            let configuration = format!(
                "per_listener_settings true\nuser root\nset_tcp_nodelay true\nconnection_messages false\n\
                 listener {} 127.0.0.1\nallow_anonymous true\nlistener {} 127.0.0.1\n{options}",
                open.port(),
                guarded.port()
            );
            migration.write("mosquitto.conf", &configuration);
            let program = Some("/usr/sbin/mosquitto").filter(|path| std::path::Path::new(path).exists());
            let mut command = Command::new(program.unwrap_or("mosquitto"));
            command.args(["-c", "mosquitto.conf"]).current_dir(&migration.directory).stderr(Stdio::piped());
            let process = command.spawn().expect("mosquitto starts; its Debian package is mosquitto");
            janitor::guard(process.id());
            let mut broker = Self { process, guarded, open };
            let lines = BufReader::new(broker.process.stderr.as_mut().expect("it was asked for")).lines();
            if lines
                .map_while(Result::ok)
                .inspect(|line| log.push_str(line))
                .any(|line| line.ends_with(" running"))
            {
                return broker;
            }
        }
        panic!("mosquitto does not start: {log}");
    }

    /// The topics to which a user can publish, and those that it can get by any of these subscriptions.
    async fn rights(&self, user: &str, topics: &[String], filters: &[String]) -> [BTreeSet<String>; 2] {
        let (mut client, mut observer) = (Client::tcp(self.guarded).await, Client::tcp(self.open).await);
        assert_eq!(client.connect(&Connect::new("c").login(user, PASSWORD)).await, 0, "{user}");
        assert_eq!(observer.connect(&Connect::new("observer")).await, 0);
        observer.subscribe(&[("#", 0)]).await;
        let published = pass(&mut client, &mut observer, topics).await;
        observer.unsubscribe("#").await;
        client.subscribe(&filters.iter().map(|filter| (filter.as_str(), 0)).collect::<Vec<_>>()).await;
        [published, pass(&mut observer, &mut client, topics).await]
    }
}

impl Drop for Mosquitto {
    fn drop(&mut self) {
        self.process.kill().and_then(|()| self.process.wait()).ok();
        janitor::release(self.process.id());
    }
}

/// The topics that get from one client to the other.
async fn pass(from: &mut Client, to: &mut Client, topics: &[String]) -> BTreeSet<String> {
    for topic in topics {
        from.publish_unacknowledged(topic, b"").await;
    }
    from.fence().await;
    to.fence().await;
    to.take_inbox().into_iter().map(|message| message.topic).collect()
}

/// Makes the files of one broker.
struct Generator {
    random: StdRng,
    users: Vec<String>,
    /// The share of entries that deny. Without any, and without `%c`, nothing may be lost.
    denials: f64,
}

impl Generator {
    fn pick<'a>(&mut self, words: &[&'a str]) -> &'a str {
        words.choose(&mut self.random).expect("there are some")
    }

    fn filter(&mut self, has_placeholders: bool) -> String {
        let user = self.users[0].clone();
        let mut words = vec!["a", "a", "b", "+", &user];
        if has_placeholders {
            words.extend(if self.denials > 0.0 { &["%u", "%u", "%c"][..] } else { &["%u"] });
        }
        let mut levels: Vec<&str> = (0..self.random.random_range(0..3)).map(|_| self.pick(&words)).collect();
        levels.push(if self.random.random_bool(0.5) { "#" } else { self.pick(&words) });
        levels.join("/")
    }

    fn access_list(&mut self) -> String {
        let mut text = String::new();
        for _ in 0..14 {
            let user = self.random.random_range(0..USERS);
            let access = match self.random.random_bool(self.denials) {
                true => "deny ",
                false => self.pick(&["", "read ", "write ", "readwrite "]),
            };
            let line = match self.pick(&["user", "topic", "topic", "topic", "pattern"]) {
                "user" => format!("user {}\n", self.users[user]),
                word => format!("{word} {access}{}\n", self.filter(true)),
            };
            text.push_str(&line);
        }
        text
    }

    /// Up to `count` references to these names, some with a priority.
    fn references(&mut self, key: &str, names: &[&str], count: usize) -> Vec<Value> {
        let reference = |_| match self.random.random_range(-2..3) {
            2 => json!({key: self.pick(names)}),
            priority => json!({key: self.pick(names), "priority": priority}),
        };
        (0..count).map(reference).collect()
    }

    fn plugin_entry(&mut self) -> Value {
        let kinds = ["publishClientSend", "publishClientReceive", "subscribePattern", "subscribeLiteral"];
        let (priority, is_denied) = (self.random.random_range(-1..2), self.random.random_bool(self.denials));
        json!({"acltype": self.pick(&kinds), "topic": self.filter(false), "priority": priority, "allow": !is_denied})
    }

    /// The last user is not among its clients.
    fn plugin(&mut self) -> String {
        let (roles, users) = (["r3", "r1", "r2", "r4"], self.users.clone());
        let users: Vec<&str> = users[..USERS - 1].iter().map(String::as_str).collect();
        let ["", "7", "101", salt, password] = HASH.split('$').collect::<Vec<_>>()[..] else {
            panic!("{HASH}")
        };
        let clients: Vec<Value> = (users.iter().enumerate())
            .map(|(count, user)| {
                let roles = self.references("rolename", &roles, count);
                json!({"username": user, "password": password, "salt": salt, "iterations": 101, "roles": roles})
            })
            .collect();
        let groups = ["g2", "g1", "g3"].map(|name| {
            let clients = self.references("username", &users, 2);
            json!({"groupname": name, "roles": self.references("rolename", &roles, 2), "clients": clients})
        });
        let roles =
            roles.map(|name| json!({"rolename": name, "acls": ([(); 5].map(|()| self.plugin_entry()))}));
        let [send, receive, subscribe] = [0.2, 0.6, 0.3].map(|share| self.random.random_bool(share));
        let usual =
            json!({"publishClientSend": send, "publishClientReceive": receive, "subscribe": subscribe});
        json!({"defaultACLAccess": usual, "clients": clients, "groups": groups, "roles": roles}).to_string()
    }
}

fn plugin_path() -> String {
    let multiarch = format!("/usr/lib/{}-linux-gnu", std::env::consts::ARCH);
    let folders = [multiarch.as_str(), "/usr/lib", "/usr/lib64", "/usr/local/lib", "/opt/homebrew/lib"];
    let mut paths = folders.iter().map(|folder| format!("{folder}/mosquitto_dynamic_security.so"));
    paths
        .find(|path| std::path::Path::new(path).exists())
        .expect("the Debian package mosquitto has the plugin")
}

fn compare(kind: &str, has_list: bool, has_plugin: bool) {
    let mut tally = Tally::default();
    for seed in seeds(6) {
        let migration = Migration::new(&format!("{kind}-{seed}"));
        let users: Vec<String> = (0..USERS).map(|number| format!("{kind}-{seed}-{number}")).collect();
        let denials = [0.0, 0.15, 0.4][seed as usize % 3];
        let mut generator = Generator { random: StdRng::seed_from_u64(seed), users: users.clone(), denials };
        let (list, plugin) = (generator.access_list(), generator.plugin());
        migration.write("passwd", &users.iter().map(|user| format!("{user}:{HASH}\n")).collect::<String>());
        migration.write("acl", &list);
        migration.write("dynsec.json", &plugin);
        let (mut options, mut case) = ("password_file passwd\n".to_owned(), format!("seed {seed}\n"));
        if has_list {
            options.push_str("acl_file acl\n");
            case.push_str(&list);
        }
        if has_plugin {
            options.push_str(&format!("plugin {}\nplugin_opt_config_file dynsec.json\n", plugin_path()));
            case.push_str(&plugin);
        }
        let broker = Mosquitto::start(&migration, &options);
        let report = migration.import("mosquitto --conf mosquitto.conf");
        let lost = tally.reported;
        for user in &users {
            // `c` is the client identifier.
            let levels = ["a", "b", "c", &users[0], if *user == users[0] { "%u" } else { user }];
            let (topics, mut filters) = (topics_of(&levels), topics_of(&["a", "b", "+", "#", &users[0]]));
            filters.retain(|filter| !filter.contains("#/"));
            filters.extend(topics.iter().cloned());
            let before = run(broker.rights(user, &topics, &filters));
            for (here, before) in Comparison::of(user, &[("{id}", user)], &report, &case).iter().zip(before) {
                for topic in &topics {
                    here.check(topic, before.contains(topic), before.contains(topic), &mut tally);
                }
            }
        }
        assert!(denials > 0.0 || tally.reported == lost, "nothing is denied, and yet: {report}\n{case}");
    }
    assert!(tally.kept > tally.reported, "{tally:?}");
}

#[test]
fn an_access_list_gives_what_it_gives_in_mosquitto() {
    compare("list", true, false);
}

#[test]
fn dynamic_security_gives_what_it_gives_in_mosquitto() {
    compare("plugin", false, true);
}

#[test]
fn the_plugin_is_asked_before_the_access_list() {
    compare("both", true, true);
}

#[test]
fn a_client_of_mosquitto_works_as_before() {
    let migration = Migration::new("as-before");
    let long = "Tk3n".repeat(43);
    migration.write("new", "");
    let mut hashing = Command::new("mosquitto_passwd");
    let hashed = hashing.args(["-b", "new", "before-1", &long]).current_dir(&migration.directory).status();
    assert!(hashed.expect("the Debian package mosquitto has it").success());
    // The second line of a user counts, and spaces around a name do not.
    migration.write("passwd", &format!("before-1:{HASH}\n {}", migration.read("new").replace(':', " :")));
    migration.write("more", &format!("before-2:{HASH}\n"));
    migration.write("acl", "pattern write devices/%u/#\nuser before-2\ntopic read devices/+/status\n");
    let report = migration.import("mosquitto --passwords passwd --passwords more --acl acl");
    assert!(!report.contains("Topics that no rule allows"), "{report}");
    run(async {
        let mut retired = Client::tcp(node().address("mqtt")).await;
        assert_ne!(retired.connect(&Connect::new("r").login("before-1", PASSWORD)).await, 0);
        let mut writer = Client::connected_tcp(node(), &Connect::new("w").login("before-1", &long)).await;
        let mut reader = Client::connected_tcp(node(), &Connect::new("r").login("before-2", PASSWORD)).await;
        assert_eq!(reader.subscribe_one("devices/+/status").await, 1);
        // A forbidden message is acknowledged and dropped.
        writer.publish("devices/before-2/status", b"forged").await;
        writer.publish("devices/before-1/status", b"on").await;
        assert_eq!(reader.receive_exactly(1).await[0].topic, "devices/before-1/status");
    });
}
