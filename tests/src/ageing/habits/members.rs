//! A further member that gets a new address again and again, as a pod does. The other nodes stay, and are measured.

use raftkv_protocol::{Force, MemberCommand, Promotion};

use crate::ageing::site::Site;
use crate::ageing::{DAY, Life};
use crate::harness::{Deadline, Node, NodeFlags, PATIENCE, PortBlock, wait_for};

/// Number of new addresses in a life. It is above the 256 that a table might have room for.
const CHANGES: u64 = 300;

/// The same in a life with short days, which has to be quick.
const CHANGES_IN_SHORT_DAYS: u64 = 10;

pub(super) struct Guest {
    node: Option<Node>,
    ports: PortBlock,
    /// Number of flushes between two changes.
    interval: u64,
    /// Numbers of its address and of its name.
    address: u64,
    name: u64,
}

impl Guest {
    pub(super) async fn begin(life: &Life, site: &Site) -> Guest {
        let changes = if life.day < DAY {
            CHANGES_IN_SHORT_DAYS
        } else {
            CHANGES
        };
        let mut guest = Guest {
            node: None,
            ports: PortBlock::take().expect("free ports"),
            interval: (life.days * life.day / changes).max(1),
            address: 0,
            name: 0,
        };
        guest.join(site).await;
        guest
    }

    fn name(&self) -> String {
        format!("guest-{}", self.name)
    }

    pub(super) async fn step(&mut self, site: &Site, flush: u64) {
        if flush % self.interval != self.interval / 4 {
            return;
        }
        match self.address % 3 {
            0 => self.start_at_a_new_address(site),
            1 => self.replace(site).await,
            _ => {
                self.leave(site).await;
                self.name += 1;
                self.join(site).await;
            }
        }
        self.wait_until_it_follows(site);
    }

    async fn join(&mut self, site: &Site) {
        self.start_at_a_new_address(site);
        let add = MemberCommand::Add {
            name: self.name().as_str().into(),
            address: None,
            promotion: Promotion::Asked,
        };
        change(site, "add a member", add).await;
        self.wait_until_it_follows(site);
    }

    async fn replace(&mut self, site: &Site) {
        self.wipe(site);
        self.start_at_a_new_address(site);
        let replace = MemberCommand::Replace {
            name: self.name().as_str().into(),
            force: Force::Yes,
        };
        change(site, "replace a member", replace).await;
    }

    async fn leave(&mut self, site: &Site) {
        let remove = MemberCommand::Remove {
            name: self.name().as_str().into(),
            force: Force::No,
        };
        change(site, "remove a member", remove).await;
        self.wipe(site);
    }

    fn wipe(&mut self, site: &Site) {
        self.node = None;
        std::fs::remove_dir_all(site.volume().join(self.name())).expect("the member has data");
    }

    fn start_at_a_new_address(&mut self, site: &Site) {
        self.node = None;
        self.address += 1;
        let (http_port, native_port) = (self.ports.port(0), self.ports.port(1));
        let arguments = format!(
            "--id {} --http 127.0.0.1:{http_port} --listen 127.1.{}.{}:{native_port} --join {} --log-segment-mib 1",
            self.name(),
            self.address / 250,
            self.address % 250 + 1,
            site.cluster().endpoints().join(","),
        );
        let flags = NodeFlags {
            name: self.name(),
            arguments: arguments.split(' ').map(str::to_owned).collect(),
            http_port,
            native_port,
        };
        let node = self.node.insert(Node::new(flags, site.cluster().directory()));
        node.start_with(site.server());
    }

    /// A node is ready only if the messages of the leader reach it.
    fn wait_until_it_follows(&self, site: &Site) {
        let node = self.node.as_ref().expect("the member runs");
        let what = format!(
            "the member at address {} to follow {}",
            self.address,
            site.leader().name()
        );
        wait_for(&what, Deadline::after(3 * PATIENCE), || node.ready());
    }
}

/// The whole life waits for a change, so its CPU time would mostly be that of idle nodes, and is not measured.
async fn change(site: &Site, what: &str, command: MemberCommand) {
    site.repeat(what, async || site.client().change_members(command.clone()).await)
        .await;
}
