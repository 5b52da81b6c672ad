//! A simulated cluster: monitors, OSDs, clients, and an operator. Scenarios are written with it.

mod daemons;
mod pools;
mod waiting;

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use auth::{CryptoKey, EntityAuth, KeyType, Keyring, Protection};
use bytes::Bytes;
use monclient::MonAddr;
use node::{Endpoint, Input};
use rados::{CommandReply, Reply, Request};
use serde_json::{Value, json};
use types::options::{Config, Source};
use types::{ENTITY_TYPE_CLIENT, ENTITY_TYPE_MON, ENTITY_TYPE_OSD, PgId, SpgId, UTime, Uuid};

use self::daemons::{mon_maker, mon_name, osd_maker};
pub use self::pools::PoolPlan;
use crate::client::{Mailbox, Mix, Operator, SharedWork, SimClient, Work};
use crate::disk::{ModelDisk, SharedWrites, SimStore, StoreDisk};
use crate::host::{Maker, Simulated};
use crate::invariants::{clones, replicas};
use crate::rng::Rng;
use crate::trace::Trace;
use crate::world::{HostId, World};

/// The parameters of a cluster.
#[derive(Debug, Clone)]
pub struct Plan {
    pub mons: usize,
    pub osds: usize,
    /// How many of them are on one host of the CRUSH map; 0 if all are.
    pub osds_per_host: usize,
    /// OSDs start when all of them are in the map, as with `spirula up`. Otherwise they start first, and wait for that.
    pub osds_start_last: bool,
    pub clients: usize,
    /// The size of each OSD's store.
    pub disk_bytes: u64,
    /// Use the model store instead of the real one.
    pub model_disks: bool,
    /// The size of the first OSD's model store. The second one is a quarter smaller, all others have half of it. `None`:
    /// they never fill.
    pub model_disk_bytes: Option<u64>,
    /// The real stores are on raw devices.
    pub raw_disks: bool,
    /// Clients abandon operations after this time; their outcome is then unknown.
    pub op_timeout: Option<Duration>,
    pub options: Vec<(String, String)>,
    /// Daemons and clients have keys, and tickets live for a minute.
    pub keys: bool,
    /// Whether invariants are checked all the time.
    pub checks: bool,
    pub mix: Mix,
}

impl Plan {
    /// All options of the daemons.
    fn all_options(&self) -> Vec<(String, String)> {
        let method = if self.keys { "cephx" } else { "none" };
        let methods = ["auth_cluster_required", "auth_service_required", "auth_client_required"];
        let mut options: Vec<_> = methods.map(|name| (name.to_owned(), method.to_owned())).to_vec();
        let lifetimes = ["auth_service_ticket_ttl", "auth_mon_ticket_ttl"];
        options.extend(lifetimes.map(|name| (name.to_owned(), TICKET_SECS.to_owned())));
        options.extend(self.options.iter().cloned());
        options
    }

    /// The size of an OSD's model store.
    fn model_disk(&self, osd: usize) -> Option<u64> {
        self.model_disk_bytes.map(|bytes| bytes - bytes / 4 * (osd as u64).min(2))
    }

    /// The methods and modes for clients.
    fn protection(&self) -> Protection {
        let mut config = Config::client();
        for (name, value) in self.all_options() {
            // Those that concern daemons only do not matter.
            let _ = config.set(&name, &value, Source::File);
        }
        Protection::configured(&config)
    }
}

impl Default for Plan {
    fn default() -> Self {
        // All OSDs are on one host, so replicas must be allowed there. No OSD is marked out automatically.
        let options = [
            ("osd_crush_chooseleaf_type", "0"),
            ("mon_osd_reporter_subtree_level", "osd"),
            ("mon_osd_min_down_reporters", "1"),
            ("mon_osd_down_out_interval", "0"),
            // Scenarios mark OSDs down many times in a row.
            ("osd_max_markdown_count", "1000"),
            ("mon_allow_pool_delete", "true"),
            ("osd_pool_default_pg_autoscale_mode", "off"),
        ];
        Self {
            mons: 1,
            osds: 3,
            osds_per_host: 0,
            osds_start_last: false,
            clients: 2,
            disk_bytes: 256 << 20,
            model_disks: false,
            model_disk_bytes: None,
            raw_disks: false,
            op_timeout: None,
            options: options.map(|(k, v)| (k.to_owned(), v.to_owned())).to_vec(),
            keys: false,
            checks: true,
            mix: Mix::default(),
        }
    }
}

/// See the module documentation.
pub struct Cluster {
    pub world: World,
    pub mons: Vec<HostId>,
    pub osds: Vec<HostId>,
    pub clients: Vec<HostId>,
    pub work: SharedWork,
    wiped_mons: Vec<Rc<Cell<bool>>>,
    pub operator: HostId,
    mailbox: Rc<RefCell<Mailbox>>,
    next_request: u64,
    disks: Disks,
    new_disks: Rng,
    /// Parameters for adding OSDs.
    origin: Origin,
    keyring: Keyring,
}

#[derive(Clone)]
struct Origin {
    plan: Plan,
    fsid: Uuid,
    mons: Vec<MonAddr>,
}

/// How long tickets are valid, so that runs see many renewals.
const TICKET_SECS: &str = "60";
/// OSDs that have a key from the start, including those that are added later.
const OSD_KEYS: usize = 32;

/// The keys of everybody in a cluster.
fn keyring(seed: u64, plan: &Plan) -> Keyring {
    let mut keyring = Keyring::default();
    if !plan.keys {
        return keyring;
    }
    let mut bytes = [7; 32];
    bytes[..8].copy_from_slice(&seed.to_le_bytes());
    let mut random = auth::Random::new(bytes);
    let osds = (0..OSD_KEYS).map(|n| format!("osd.{n}"));
    let clients = (0..plan.clients).map(|n| format!("client.load{n}"));
    let others = ["mon.", "client.admin", "client.snapshots"].map(str::to_owned);
    let added = ["copies", "watch0", "watch1", "watch2", "owner", "successor"].map(|name| format!("client.{name}"));
    for entity in others.into_iter().chain(osds).chain(clients).chain(added) {
        let caps = ["mon", "mgr", "osd"].map(|service| (service.to_owned(), "allow *".to_owned()));
        let key = CryptoKey::generate(KeyType::Aes, UTime::ZERO, &mut random);
        keyring.0.insert(entity.parse().expect("a valid name"), EntityAuth { key, caps: caps.into() });
    }
    keyring
}

/// The maximum time for anything that must happen.
const PATIENCE: Duration = Duration::from_secs(300);

fn uuid(rng: &mut Rng) -> Uuid {
    let (a, b) = (rng.next().to_le_bytes(), rng.next().to_le_bytes());
    Uuid::from_random(std::array::from_fn(|i| if i < 8 { a[i] } else { b[i - 8] }))
}

/// The disks of all daemons.
struct Disks {
    bytes: u64,
    /// Whether they have the model store, …
    model: bool,
    /// … and if not, whether they are raw devices.
    raw: bool,
    writes: SharedWrites,
}

impl Disks {
    /// `model_bytes`: the size of a model store that can fill.
    fn make(&self, rng: &mut Rng, model_bytes: Option<u64>) -> Box<dyn SimStore> {
        let uuid = uuid(rng);
        match self.model {
            true => Box::new(ModelDisk::new(self.writes.clone(), model_bytes)),
            false if self.raw => Box::new(StoreDisk::raw(self.bytes, rng)),
            false => Box::new(StoreDisk::new(uuid, self.bytes)),
        }
    }
}

impl Cluster {
    /// Creates a cluster and starts it.
    pub fn new(seed: u64, plan: &Plan) -> Self {
        Self::with_trace(seed, plan, Trace::default())
    }

    /// As [`Self::new`], with a trace that may record text.
    pub fn with_trace(seed: u64, plan: &Plan, trace: Trace) -> Self {
        let mut world = World::new(seed);
        world.trace = trace;
        if !plan.checks {
            world.check_nothing();
        }
        let mut rng = world.rng().fork();
        let fsid = uuid(&mut rng);
        let (model, raw) = (plan.model_disks, plan.raw_disks);
        let disks = Disks { bytes: plan.disk_bytes, model, raw, writes: SharedWrites::default() };
        // Monitors are the first hosts, so their addresses are known in advance.
        let mon_hosts: Vec<HostId> = (0..plan.mons).collect();
        let mon_addr = |host: HostId| World::addr(host, Endpoint::Public, 0);
        let places: Vec<_> = mon_hosts.iter().map(|h| (mon_name(*h), mon_addr(*h))).collect();
        let keyring = keyring(seed, plan);
        let wiped: Vec<Rc<Cell<bool>>> = mon_hosts.iter().map(|_| Rc::default()).collect();
        for host in &mon_hosts {
            let mon_disk = disks.make(&mut rng, None);
            let maker = mon_maker(*host, fsid, plan, &places, wiped[*host].clone(), &keyring, rng.next());
            assert_eq!(world.add_host((ENTITY_TYPE_MON, &mon_name(*host)), mon_disk, maker), *host);
        }
        let rank = |host: &HostId| MonAddr { rank: *host as i64, addrs: mon_addr(*host).into() };
        let mons: Vec<MonAddr> = mon_hosts.iter().map(rank).collect();
        let osd_fsids: Vec<Uuid> = (0..plan.osds).map(|_| uuid(&mut rng)).collect();
        let osds: Vec<HostId> = (0..plan.osds)
            .map(|n| {
                let disk = disks.make(&mut rng, plan.model_disk(n));
                let maker = osd_maker(n, fsid, osd_fsids[n], mons.clone(), plan, rng.next());
                world.add_host((ENTITY_TYPE_OSD, &n.to_string()), disk, maker)
            })
            .collect();
        let setup = |seed: u64, op_timeout| rados::Setup {
            mons: mons.clone(),
            hostname: "sim".to_owned(),
            seed,
            nonce: 0,
            op_timeout,
            mon_timeout: None,
            protection: plan.protection(),
        };
        let mailbox: Rc<RefCell<Mailbox>> = Rc::default();
        let (operator_mailbox, operator_setup) = (mailbox.clone(), setup(rng.next(), None));
        let operator: Maker =
            Box::new(move |_, _| Box::new(Operator::new(operator_setup.clone(), operator_mailbox.clone())));
        let operator = world.add_host((ENTITY_TYPE_CLIENT, "admin"), Box::<ModelDisk>::default(), operator);
        let work: SharedWork = Rc::new(RefCell::new(Work { mix: plan.mix.clone(), ..Work::default() }));
        let clients: Vec<HostId> = (0..plan.clients)
            .map(|n| {
                let (work, setup, seed) = (work.clone(), setup(rng.next(), plan.op_timeout), rng.next());
                let maker: Maker = Box::new(move |_, _| Box::new(SimClient::new(setup.clone(), n, seed, work.clone())));
                world.add_host((ENTITY_TYPE_CLIENT, &format!("load{n}")), Box::<ModelDisk>::default(), maker)
            })
            .collect();
        let new_disks = rng.fork();
        let mut cluster = Self {
            world,
            mons: mon_hosts,
            wiped_mons: wiped,
            osds,
            clients,
            work,
            operator,
            mailbox,
            next_request: 0,
            disks,
            new_disks,
            origin: Origin { plan: plan.clone(), fsid, mons },
            keyring,
        };
        let last = if plan.osds_start_last { cluster.osds.clone() } else { Vec::new() };
        for host in cluster.all_hosts() {
            cluster.give_key(host);
            if !last.contains(&host) {
                cluster.world.start(host);
            }
        }
        for (id, uuid) in osd_fsids.iter().enumerate() {
            cluster.command(&json!({"prefix": "osd new", "uuid": uuid.to_string(), "id": id.to_string()}));
        }
        last.into_iter().for_each(|host| cluster.world.start(host));
        cluster
    }

    /// Adds a client to the workload, and starts it. `make` gets its connection to the cluster, and a seed.
    pub(crate) fn add_client(
        &mut self,
        name: &str,
        make: impl Fn(rados::Client, u64) -> Box<dyn Simulated> + 'static,
    ) -> HostId {
        let seed = self.world.rng().next();
        let setup = rados::Setup {
            mons: vec![MonAddr { rank: 0, addrs: World::addr(self.mons[0], Endpoint::Public, 0).into() }],
            hostname: "sim".to_owned(),
            seed,
            nonce: 0,
            op_timeout: None,
            mon_timeout: None,
            protection: self.origin.plan.protection(),
        };
        let maker: Maker = Box::new(move |_, _| make(rados::Client::new(setup.clone()), seed));
        let host = self.world.add_host((ENTITY_TYPE_CLIENT, name), Box::<ModelDisk>::default(), maker);
        self.give_key(host);
        self.world.start(host);
        host
    }

    /// Gives a host the key of its name. Monitors have the keyring itself.
    pub(crate) fn give_key(&mut self, host: HostId) {
        let entity = self.world.label(host).parse().ok();
        let key = entity.and_then(|entity| Some(self.keyring.0.get(&entity)?.key.clone()));
        self.world.set_key(host, key);
    }

    pub fn all_hosts(&self) -> Vec<HostId> {
        let daemons = self.mons.iter().copied().chain(self.osds.iter().copied());
        daemons.chain([self.operator]).chain(self.clients.iter().copied()).collect()
    }

    // --- requests

    /// Sends a request as the operator, and runs the simulation until it is answered.
    pub fn ask(&mut self, request: Request) -> Reply {
        let what = format!("{request:?}");
        self.try_ask(request, PATIENCE).unwrap_or_else(|| panic!("no answer in {PATIENCE:?} to {what}"))
    }

    pub(crate) fn try_ask(&mut self, request: Request, patience: Duration) -> Option<Reply> {
        let number = self.post(request);
        let mailbox = self.mailbox.clone();
        self.world.run_while(patience, |_| mailbox.borrow().replies.contains_key(&number));
        self.mailbox.borrow_mut().replies.remove(&number)
    }

    /// Sends a command to the monitors and returns its number for [`Self::wait_reply`].
    pub fn post_command(&mut self, json: &Value) -> u64 {
        self.post(Request::MonCommand { cmd: json.to_string(), data: Bytes::new() })
    }

    /// The same for a command to the manager.
    pub fn post_mgr_command(&mut self, json: &Value) -> u64 {
        self.post(Request::MgrCommand { cmd: json.to_string(), data: Bytes::new() })
    }

    /// Whether the command is answered within this time.
    pub fn wait_reply(&mut self, number: u64, within: Duration) -> bool {
        let mailbox = self.mailbox.clone();
        self.world.run_while(within, |_| mailbox.borrow().replies.contains_key(&number))
    }

    /// Whether the monitors answer the command within this time.
    pub fn answers(&mut self, json: &Value, within: Duration) -> bool {
        self.try_ask(Request::MonCommand { cmd: json.to_string(), data: Bytes::new() }, within).is_some()
    }

    /// Waits for the reply to a request.
    pub fn reply(&mut self, number: u64) -> Option<Reply> {
        self.wait_reply(number, PATIENCE);
        self.mailbox.borrow_mut().replies.remove(&number)
    }

    /// Sends a request as the operator without waiting for the reply.
    pub fn post(&mut self, request: Request) -> u64 {
        self.next_request += 1;
        self.mailbox.borrow_mut().requests.push_back((self.next_request, request));
        self.world.feed(self.operator, Input::Continue);
        self.next_request
    }

    /// Sends a command to the monitors, ignoring the reply.
    pub fn order(&mut self, json: &Value) {
        self.world.note("operator", &json.to_string());
        self.post(Request::MonCommand { cmd: json.to_string(), data: Bytes::new() });
    }

    /// The same for the manager.
    pub fn order_manager(&mut self, json: &Value) {
        self.world.note("operator", &json.to_string());
        self.post_mgr_command(json);
    }

    /// Runs a monitor command; panics if it fails.
    pub fn command(&mut self, json: &Value) -> CommandReply {
        match self.ask(Request::MonCommand { cmd: json.to_string(), data: Bytes::new() }) {
            Reply::Command(reply) if reply.r >= 0 => reply,
            other => panic!("{json}: {other:?}"),
        }
    }

    // --- load

    /// Starts or stops the workload.
    pub fn load(&mut self, on: bool) {
        self.work.borrow_mut().running = on;
        for client in self.clients.clone() {
            self.world.feed(client, Input::Continue);
        }
    }

    pub fn run(&mut self, seconds: u64) {
        self.world.run_for(Duration::from_secs(seconds));
    }

    /// Runs the workload until this many more writes are acknowledged.
    pub fn more_writes(&mut self, writes: u64) {
        let (goal, end) = (self.acked() + writes, self.world.now() + Duration::from_secs(120));
        self.load(true);
        while self.acked() < goal {
            self.run(1);
            assert!(self.world.now() < end, "only {} of {goal} writes:\n{}", self.acked(), self.report());
        }
    }

    pub fn acked(&self) -> u64 {
        self.work.borrow().history.counts.acked
    }

    /// Ends the workload and checks everything: all operations are answered, all PGs become clean, all reads return
    /// what was written, and the replicas are identical.
    pub fn settle(&mut self) {
        self.load(false);
        self.wait_idle();
        self.wait_pg_num();
        self.wait_clean();
        self.read_all();
        self.compare_replicas();
    }

    /// Ends the workload and reads everything that was written.
    pub fn read_all(&mut self) {
        self.load(false);
        self.wait_idle();
        for client in self.clients.clone() {
            self.world.feed(client, Input::Admin { id: 0, command: "check".to_owned() });
        }
        self.run(1);
        self.wait_idle();
        self.check_history();
    }

    /// Panics if the clients' results are not linearizable.
    pub fn check_history(&self) {
        if let Err(why) = self.work.borrow().history.check() {
            panic!("{why}");
        }
    }

    // --- faults

    pub fn kill_osd(&mut self, n: usize) {
        self.world.crash(self.osds[n]);
    }

    /// Asks an OSD to shut down (SIGTERM), if it is running.
    pub fn stop_osd(&mut self, n: usize) {
        if self.world.is_up(self.osds[n]) {
            self.world.feed(self.osds[n], Input::Shutdown);
        }
    }

    pub fn start_osd(&mut self, n: usize) {
        self.world.start(self.osds[n]);
    }

    /// Kills all daemons at once; clients keep running.
    pub fn kill_all_daemons(&mut self) {
        for host in self.mons.iter().copied().chain(self.osds.clone()) {
            self.world.crash(host);
        }
    }

    /// Cuts the power of all daemons at once: no connection is closed.
    pub fn power_loss_all(&mut self) {
        for host in self.mons.iter().copied().chain(self.osds.clone()) {
            self.world.power_loss(host);
        }
    }

    /// Adds an OSD and starts it.
    pub fn add_osd(&mut self) {
        let (n, Origin { plan, fsid, mons }) = (self.osds.len(), self.origin.clone());
        let disk = self.disks.make(&mut self.new_disks, plan.model_disk(n));
        let osd_fsid = uuid(&mut self.new_disks);
        let maker = osd_maker(n, fsid, osd_fsid, mons, &plan, self.new_disks.next());
        let host = self.world.add_host((ENTITY_TYPE_OSD, &n.to_string()), disk, maker);
        self.osds.push(host);
        self.command(&json!({"prefix": "osd new", "uuid": osd_fsid.to_string(), "id": n.to_string()}));
        self.give_key(host);
        self.world.start(host);
    }

    /// Replaces the disk of a stopped OSD with an empty one, and returns the one that it had.
    pub fn wipe_osd(&mut self, n: usize) -> Box<dyn SimStore> {
        let disk = self.disks.make(&mut self.new_disks, self.origin.plan.model_disk(n));
        self.world.replace_disk(self.osds[n], disk)
    }

    /// Replaces the disk of a stopped monitor with an empty one; it must rejoin as a new member.
    pub fn wipe_mon(&mut self, n: usize) {
        let disk = self.disks.make(&mut self.new_disks, None);
        self.world.replace_disk(self.mons[n], disk);
        self.wiped_mons[n].set(true);
    }

    /// The monitor that considers itself the leader.
    pub fn leader(&self) -> Option<usize> {
        (0..self.mons.len()).find(|n| self.world.mon(self.mons[*n]).is_some_and(mon::Mon::is_leader))
    }

    /// Starts all hosts that are down.
    pub fn start_all(&mut self) {
        for host in self.all_hosts() {
            if !self.world.is_up(host) {
                self.world.start(host);
            }
        }
    }

    /// Isolates an OSD from the other daemons. Clients still reach it, so a stale reply would be noticed.
    pub fn cut_off(&mut self, n: usize) {
        let others: Vec<HostId> =
            self.mons.iter().copied().chain(self.osds.iter().copied()).filter(|h| *h != self.osds[n]).collect();
        self.world.cut(&[self.osds[n]], &others);
    }

    pub fn heal(&mut self) {
        self.world.heal();
    }

    // --- replicas

    /// Panics if the replicas of a PG differ in objects, data, attributes or omap.
    pub fn compare_replicas(&mut self) {
        self.world.check_invariants();
        let Reply::Map(map) = self.ask(Request::LatestMap) else { panic!("there is no OSD map") };
        for (pool, plan) in &map.pools {
            for pg in (0..plan.pg_num).map(|seed| PgId::new(*pool, seed)) {
                let acting = map.pg_to_up_acting(pg).acting;
                assert_eq!(acting.len(), usize::from(plan.size), "PG {pg} is on {acting:?} only");
                // A scrub may be recording a digest, or the balancer may just have moved the PG.
                let hosts: Vec<HostId> = acting.iter().map(|osd| self.osds[*osd as usize]).collect();
                self.world.run_while(Duration::from_secs(10), |world| replicas::are_level(world, pg.into(), &hosts));
                for osd in &acting[1..] {
                    let (one, other) = (self.osds[acting[0] as usize], self.osds[*osd as usize]);
                    replicas::compare(&self.world, SpgId::from(pg), one, other);
                    clones::check_copy(&self.world, other, pg.into());
                }
            }
        }
    }
}
