//! Translates Kafka's roles, voters and listeners to riverrun's keys.
//!
//! Settings that describe one cluster must never yield several, so whatever cannot be translated is
//! refused. docs/decisions/0045-kafka-setups.md explains when a cluster may run without a secret.

use super::address::{Address, AddressUse, PLAINTEXT};
use super::file::{Ignored, Location, NodeConfigError};
use super::kafka_sources::{KafkaSetting, KafkaSettings};
use super::voters::{self, Voter};

const VOTERS: &str = "controller.quorum.voters";
const BOOTSTRAP_SERVERS: &str = "controller.quorum.bootstrap.servers";
const SECURE_PROTOCOLS: &[&str] = &["SSL", "SASL_PLAINTEXT", "SASL_SSL"];

/// A broker that is not a controller has no controller listener, so it listens for other nodes this
/// far above the port of its inter-broker listener.
const NODE_PORT_DISTANCE: u16 = 1000;

/// What the translation needs to know beside Kafka's settings.
pub(super) struct Context<'a> {
    /// The machine's name, which Kafka advertises by default.
    pub(super) host_name: Option<&'a str>,
    /// Returns the value of a key in the sources that override Kafka's settings.
    pub(super) overridden: &'a dyn Fn(&str) -> Option<String>,
}

/// An item of `listeners` or `advertised.listeners`. The host may be empty.
#[derive(Clone, Debug)]
struct Listener {
    name: String,
    host: String,
    port: String,
}

impl Listener {
    fn parse(item: &str) -> Self {
        let (name, address) = item.split_once("://").unwrap_or((PLAINTEXT, item));
        let (host, port) = address.rsplit_once(':').unwrap_or((address, ""));
        Self {
            name: name.trim().to_ascii_uppercase(),
            host: host.to_owned(),
            port: port.to_owned(),
        }
    }

    fn is_wildcard(&self) -> bool {
        matches!(&*self.host, "" | "0.0.0.0" | "[::]")
    }

    fn bind_host(&self) -> &str {
        if self.host.is_empty() {
            "0.0.0.0"
        } else {
            &self.host
        }
    }

    fn address(&self) -> String {
        format!("{}:{}", self.bind_host(), self.port)
    }
}

struct Translation<'a> {
    settings: &'a mut KafkaSettings,
    context: &'a Context<'a>,
    ignored: Vec<Ignored>,
    controller_names: Vec<String>,
    listeners: Vec<Listener>,
    advertised: Vec<Listener>,
}

/// Replaces the settings that describe the cluster with riverrun's keys, and returns those that
/// have no effect.
pub(super) fn translate(
    settings: &mut KafkaSettings,
    context: &Context<'_>,
) -> Result<Vec<Ignored>, NodeConfigError> {
    let mut ignored = old_addresses(settings);
    let parse = |key| {
        let items = settings.get(key).into_iter().flat_map(KafkaSetting::items);
        items.map(Listener::parse).collect::<Vec<_>>()
    };
    let (mut listeners, advertised) = (parse("listeners"), parse("advertised.listeners"));
    let from_image = settings.get("advertised.listeners");
    let from_image = from_image.filter(|it| it.location == Location::Environment);
    if let Some(origin) = from_image.filter(|_| listeners.is_empty()) {
        // The images listen on all addresses at the advertised ports.
        let everywhere = |it: &Listener| Listener {
            host: String::new(),
            ..it.clone()
        };
        listeners = advertised.iter().map(everywhere).collect();
        let derived = origin.derive("listeners", origin.value());
        settings.insert(derived);
    }
    let mut translation = Translation {
        controller_names: settings.words("controller.listener.names"),
        settings,
        context,
        ignored: Vec::new(),
        listeners,
        advertised,
    };
    let is_clustered = translation.quorum()?;
    translation.client_listeners(is_clustered)?;
    for key in ["controller.listener.names", "inter.broker.listener.name"] {
        translation.settings.take(key);
    }
    ignored.append(&mut translation.ignored);
    Ok(ignored)
}

/// Translates `host.name` and `port` and their advertised forms, which preceded listeners.
fn old_addresses(settings: &mut KafkaSettings) -> Vec<Ignored> {
    let mut ignored = Vec::new();
    let mut default = (String::new(), "9092".to_owned());
    for prefix in ["", "advertised."] {
        let [host, port] = ["host.name", "port"].map(|it| settings.take(&format!("{prefix}{it}")));
        let key = format!("{prefix}listeners");
        if settings.get(&key).is_some() {
            let why = format!("{key} replaces it");
            ignored.extend(host.into_iter().chain(port).map(|it| it.ignored(&*why)));
        } else if let Some(origin) = host.as_ref().or(port.as_ref()) {
            let host = host.as_ref().map_or(&*default.0, KafkaSetting::value);
            let port = port.as_ref().map_or(&*default.1, KafkaSetting::value);
            let host = match host.parse::<std::net::Ipv6Addr>() {
                Ok(_) => format!("[{host}]"),
                Err(_) => host.to_owned(),
            };
            settings.insert(origin.derive(&key, format!("{PLAINTEXT}://{host}:{port}")));
            default = (host, port.to_owned());
        }
    }
    ignored
}

impl Translation<'_> {
    /// Returns the value of one of riverrun's keys in any source.
    fn value(&self, key: &str) -> Option<String> {
        let own = || self.settings.get(key).map(|it| it.value().to_owned());
        (self.context.overridden)(key).or_else(own)
    }

    /// Sets one of riverrun's keys, unless the user has set it too.
    fn set(&mut self, origin: &KafkaSetting, key: &str, value: impl Into<String>) {
        if self.settings.get(key).is_none() {
            self.settings.insert(origin.derive(key, value));
        }
    }

    fn node_id(&self) -> i32 {
        let id = self.value("node.id").or_else(|| self.value("broker.id"));
        id.and_then(|id| id.parse().ok()).unwrap_or(1)
    }

    /// Returns whether the node has a role. Without `process.roles`, it may have either.
    fn has_role(&self, role: &str) -> bool {
        let roles = self.value("process.roles");
        roles.is_none_or(|it| it.to_ascii_lowercase().contains(role))
    }

    fn controller_listener(&self) -> Option<&Listener> {
        let mut names = self.controller_names.iter();
        names.find_map(|name| self.listeners.iter().find(|it| it.name == *name))
    }

    fn protocol(&self, listener: &str) -> String {
        let map = self.settings.words("listener.security.protocol.map");
        let mut pairs = map.iter().filter_map(|it| it.split_once(':'));
        let found = pairs.find(|(name, _)| name.trim() == listener);
        found
            .map_or(listener, |(_, protocol)| protocol.trim())
            .to_owned()
    }

    /// Returns whether the setup encrypts, authenticates or authorizes anything.
    fn is_secured(&self) -> bool {
        self.has_secure_protocol() || self.value("authorizer.class.name").is_some()
    }

    fn has_secure_protocol(&self) -> bool {
        let names = self.listeners.iter().map(|it| it.name.clone());
        let names = names.chain(self.controller_names.iter().cloned());
        let mut protocols = names
            .map(|name| self.protocol(&name))
            .chain(self.settings.words("security.inter.broker.protocol"));
        protocols.any(|it| SECURE_PROTOCOLS.contains(&&*it))
    }

    /// Translates the voters and the address for other nodes. Returns whether there is a cluster.
    fn quorum(&mut self) -> Result<bool, NodeConfigError> {
        let servers = self.settings.take(BOOTSTRAP_SERVERS);
        let listed = self
            .settings
            .take(VOTERS)
            .or_else(|| self.initial_controllers());
        let Some(listed) = listed else {
            let is_clustered = self.value("quorum.voters").is_some();
            if !is_clustered {
                self.check_standalone(servers.as_ref())?;
            }
            let why = "it has no node IDs; a cluster needs controller.quorum.voters on every node";
            self.ignored.extend(servers.map(|it| it.ignored(why)));
            return Ok(is_clustered);
        };
        self.ignored
            .extend(servers.map(|it| it.ignored("the voters are listed")));
        let text = listed.items().collect::<Vec<_>>().join(",");
        let voters = voters::parse(&text).map_err(|error| listed.refused(error.to_string()))?;
        let id = self.node_id();
        let is_voter = voters.iter().any(|it| it.node.0 == id);
        if is_voter && !self.has_role("controller") {
            let why = format!("node {id} is a voter, but process.roles does not have controller");
            return Err(listed.refused(why));
        }
        let is_alone = is_voter && voters.len() == 1 && self.has_role("broker");
        let has_secret = self.value("cluster.secret.file").is_some();
        let needs_secret = self.is_secured() && !has_secret;
        if is_alone && !has_secret && (needs_secret || self.controller_listener().is_none()) {
            // Other brokers of this cluster cannot start either, so it cannot split.
            let why = "the node runs standalone; set cluster.secret.file to let other nodes join";
            self.ignored.push(listed.ignored(why));
            return Ok(false);
        }
        if needs_secret {
            return Err(listed.refused(
                "this cluster uses TLS, SASL or ACLs, so its nodes must authenticate each other; \
                 set cluster.secret.file (RIVERRUN_CLUSTER_SECRET_FILE) on every node to a file \
                 with the same output of `openssl rand -hex 32`",
            ));
        }
        if !has_secret {
            self.set(&listed, "cluster.secret.required", "false");
        }
        self.set(&listed, "quorum.voters", text);
        self.node_address(&listed, &voters, is_voter)?;
        Ok(true)
    }

    /// Converts Bitnami's list of `id@host:port:directory` to voters.
    fn initial_controllers(&mut self) -> Option<KafkaSetting> {
        let listed = self.settings.take("initial.controllers")?;
        let voters = listed
            .items()
            .map(|it| it.rsplit_once(':').map_or(it, |(voter, _)| voter));
        Some(listed.derive(VOTERS, voters.collect::<Vec<_>>().join(",")))
    }

    /// Checks that settings without a list of voters describe a cluster of this node alone.
    fn check_standalone(&self, servers: Option<&KafkaSetting>) -> Result<(), NodeConfigError> {
        const FIX: &str = "use controller.quorum.voters = id@host:port,... on every node";
        let is_combined = self.has_role("broker") && self.has_role("controller");
        if let Some(servers) = servers
            && !(is_combined && servers.items().all(|it| self.is_own_controller(it)))
        {
            return Err(servers.refused(format!("riverrun needs the IDs of the voters; {FIX}")));
        }
        if let Some(roles) = self.settings.get("process.roles").filter(|_| !is_combined) {
            return Err(roles.refused(format!("this node needs others; {FIX}")));
        }
        let is_several = |key: &str| {
            let number = self
                .settings
                .get(key)
                .and_then(|it| it.value().parse::<i32>().ok());
            number.is_some_and(|it| it > 1)
        };
        let signs = [
            "broker.id",
            "default.replication.factor",
            "offsets.topic.replication.factor",
            "transaction.state.log.replication.factor",
            "min.insync.replicas",
        ];
        let sign = signs.into_iter().find(|key| is_several(key));
        match self.settings.get("zookeeper.connect").zip(sign) {
            Some((zookeeper, sign)) => Err(zookeeper.refused(format!(
                "there is no ZooKeeper, and {sign} suggests several brokers; {FIX}, or remove \
                 this setting to run a single node"
            ))),
            None => Ok(()),
        }
    }

    /// Returns whether an address is that of this node's controller listener.
    fn is_own_controller(&self, address: &str) -> bool {
        let (server, Some(own)) = (Listener::parse(address), self.controller_listener()) else {
            return false;
        };
        let is_same = |it: &Listener| it.host.eq_ignore_ascii_case(&server.host);
        let is_local = matches!(&*server.host, "localhost" | "127.0.0.1" | "[::1]")
            || self.context.host_name == Some(&server.host);
        server.port == own.port
            && (is_same(own)
                || (own.is_wildcard() || own.host == "localhost") && is_local
                || own.is_wildcard() && self.advertised.iter().any(is_same))
    }

    /// Sets the addresses at which the node listens for other nodes and is reached by them.
    fn node_address(
        &mut self,
        listed: &KafkaSetting,
        voters: &[Voter],
        is_voter: bool,
    ) -> Result<(), NodeConfigError> {
        if self.value("cluster.listen").is_some() {
            return Ok(());
        }
        let own = match self.controller_listener().cloned() {
            Some(listener) => listener,
            None if is_voter => return Ok(()),
            None => self.beside_inter_broker_listener(voters).ok_or_else(|| {
                listed.refused("this broker needs a port for other nodes; set cluster.listen")
            })?,
        };
        let origin = self.settings.get("listeners").unwrap_or(listed).clone();
        self.set(&origin, "cluster.listen", own.address());
        if !is_voter && let Some(host) = self.advertised_host(&own) {
            let mut advertised = self
                .advertised
                .iter()
                .filter(|_| self.controller_names.contains(&own.name));
            let port = advertised
                .find(|it| it.name == own.name)
                .map_or(&own.port, |it| &it.port);
            self.set(&origin, "cluster.advertised", format!("{host}:{port}"));
        }
        Ok(())
    }

    /// Returns the inter-broker listener with another port, which no listener or voter has.
    fn beside_inter_broker_listener(&self, voters: &[Voter]) -> Option<Listener> {
        let keys = [
            "inter.broker.listener.name",
            "security.inter.broker.protocol",
        ];
        let name = keys.iter().find_map(|key| self.settings.words(key).pop());
        let name = name.as_deref().unwrap_or(PLAINTEXT);
        let listener = self.listeners.iter().find(|it| it.name == name);
        let listener = listener.or_else(|| self.listeners.first()).cloned();
        let listener = listener.unwrap_or_else(|| Listener::parse(":9092"));
        let first = listener.port.parse::<u16>().ok().filter(|&it| it > 0)?;
        let is_free = |port: &u16| {
            self.listeners.iter().all(|it| it.port.parse() != Ok(*port))
                && voters.iter().all(|it| it.address.port() != *port)
        };
        let port = (first.checked_add(NODE_PORT_DISTANCE)?..=u16::MAX).find(is_free)?;
        let port = port.to_string();
        Some(Listener { port, ..listener })
    }

    /// Returns the host at which others reach a listener.
    fn advertised_host(&self, listener: &Listener) -> Option<String> {
        let advertised = self.advertised.iter().find(|it| it.name == listener.name);
        let named = advertised
            .into_iter()
            .chain([listener])
            .find(|it| !it.is_wildcard());
        let host = named.map(|it| &*it.host).or(self.context.host_name)?;
        let is_valid = Address::parse(&format!("{host}:1"), AddressUse::Advertise).is_ok();
        is_valid.then(|| host.to_owned())
    }

    /// Translates the listeners other than the controller's.
    fn client_listeners(&mut self, is_clustered: bool) -> Result<(), NodeConfigError> {
        let is_for_clients = |it: &&Listener| !self.controller_names.contains(&it.name);
        let mut clients: Vec<_> = self
            .listeners
            .iter()
            .filter(is_for_clients)
            .cloned()
            .collect();
        let mut advertised: Vec<_> = self
            .advertised
            .iter()
            .filter(is_for_clients)
            .cloned()
            .collect();
        let listeners = self.settings.take("listeners");
        let advertised_origin = self.settings.take("advertised.listeners");
        if let Some(origin) = &listeners {
            self.check_protocols(origin, &clients)?;
            let has_unnamed = origin.items().any(|it| !it.contains("://"));
            match (clients.first(), self.has_role("broker")) {
                (Some(it), false) => {
                    let why = format!(
                        "{} is for clients, but process.roles has no broker",
                        it.name
                    );
                    return Err(origin.refused(why));
                }
                (None, true) => return Err(origin.refused("a broker needs a listener for clients")),
                (None, false) => return Ok(()),
                // Without a name, the address is refused if other settings promise a protection.
                (Some(only), true)
                    if clients.len() == 1 && only.name == PLAINTEXT && has_unnamed =>
                {
                    self.set(origin, "listen", only.address());
                }
                (Some(_), true) => self.set(origin, "listen", join(&clients)),
            }
        } else {
            clients.push(Listener::parse(":9092"));
        }
        let is_replaced = ["listen", "advertised"]
            .map(self.context.overridden)
            .iter()
            .any(Option::is_some);
        if is_clustered && !is_replaced {
            // Other brokers tell clients this address, so it must be known before any connects.
            for listener in clients.iter().filter(|it| it.is_wildcard()) {
                if advertised.iter().all(|it| it.name != listener.name) {
                    advertised.push(Listener {
                        host: String::new(),
                        ..listener.clone()
                    });
                }
            }
        }
        for listener in advertised
            .iter_mut()
            .filter(|it| it.host.is_empty() && is_clustered)
        {
            self.context
                .host_name
                .unwrap_or_default()
                .clone_into(&mut listener.host);
        }
        // With no advertised host, clients get the address that they connected to.
        advertised.retain(|it| !it.host.is_empty());
        let origin = advertised_origin.or(listeners);
        let origin = origin.or_else(|| self.settings.get("quorum.voters").cloned());
        if let Some(origin) = origin.filter(|_| !advertised.is_empty()) {
            self.set(&origin, "advertised", join(&advertised));
        }
        Ok(())
    }

    /// Checks that every listener has a security protocol.
    fn check_protocols(
        &self,
        origin: &KafkaSetting,
        clients: &[Listener],
    ) -> Result<(), NodeConfigError> {
        let has_unnamed = origin.items().any(|it| !it.contains("://"));
        if has_unnamed && self.protocol(PLAINTEXT) == PLAINTEXT && self.has_secure_protocol() {
            return Err(origin.refused(
                    "an address has no name, so it would serve plaintext; write its protocol before it, which may be PLAINTEXT://",
                ));
        }
        for Listener { name, .. } in clients {
            let protocol = self.protocol(name);
            if protocol != PLAINTEXT && !SECURE_PROTOCOLS.contains(&&*protocol) {
                return Err(origin.refused(format!(
                    "{name} is neither in listener.security.protocol.map nor in controller.listener.names"
                )));
            }
        }
        Ok(())
    }
}

fn join(listeners: &[Listener]) -> String {
    let items = listeners
        .iter()
        .map(|it| format!("{}://{}", it.name, it.address()));
    items.collect::<Vec<_>>().join(",")
}
