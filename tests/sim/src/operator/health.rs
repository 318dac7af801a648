//! Waits until the cluster is healthy, and does what its alarms ask for.

use serde_json::Value;

use super::Operator;
use crate::node::Process;

const ANSWER_TIME: u64 = 100;

pub(super) fn rows(list: &Value) -> &[Value] {
    list.as_array().expect("a list")
}

pub(super) fn text<'a>(row: &'a Value, field: &str) -> &'a str {
    row[field].as_str().unwrap_or_else(|| panic!("{row} has no text `{field}`"))
}

impl Operator {
    pub(super) fn await_health(&mut self) -> Option<()> {
        self.until(Self::check_health)?;
        while let Some(id) = self.find_store_set_aside()? {
            self.rescue_store(&id)?;
            self.until(Self::check_health)?;
        }
        Some(())
    }

    pub(super) fn await_ready(&mut self, node: usize) -> Option<()> {
        self.until(|this| this.check_nodes(&[node], false))
    }

    fn check_health(&mut self) -> Result<(), String> {
        let members = self.shuffled_members();
        self.check_nodes(&members, members.len() > 1)?;
        self.check_members(members[0])?;
        let alarms = self.query(members[0], "alarms list")?;
        match rows(&alarms).iter().find(|alarm| !self.expects_alarm(text(alarm, "name"))) {
            Some(alarm) if alarm["name"] == "alone" && members.len() == 1 => {
                self.try_command(members[0], "cluster leave --keep-clients")?;
                self.restart(members[0]);
                Err("the only node looks for others".to_owned())
            }
            Some(alarm) => Err(format!("the alarm {} stays: {}", alarm["name"], alarm["what"])),
            None => Ok(()),
        }
    }

    fn check_nodes(&mut self, nodes: &[usize], needs_replicas: bool) -> Result<(), String> {
        nodes
            .iter()
            .for_each(|node| self.world.with_process(*node, |process| process.request_health_with(needs_replicas)));
        self.wait(ANSWER_TIME);
        for node in nodes {
            let health = self.world.nodes[*node].process.as_ref().and_then(Process::health);
            let health = health.unwrap_or_else(|| Err("it does not serve".to_owned()));
            health.map_err(|why| format!("n{} is not healthy: {why}", node + 1))?;
        }
        Ok(())
    }

    fn check_members(&mut self, node: usize) -> Result<(), String> {
        let status = self.query(node, "cluster status")?;
        let is_serving = |row: &&Value| {
            let has_role = row["role"].as_str().is_none_or(|role| matches!(role, "voter" | "member"));
            text(row, "state") == "up" && has_role
        };
        let serving: Vec<&str> =
            rows(&status["nodes"]).iter().filter(is_serving).map(|row| text(row, "name")).collect();
        let members: Vec<String> = self.members.iter().map(|member| self.name(*member)).collect();
        if serving == members { Ok(()) } else { Err(format!("n{} lists the members {serving:?}", node + 1)) }
    }

    fn expects_alarm(&self, name: &str) -> bool {
        match name {
            "bridge_down" => true,
            "store_lost" | "store_set_aside" | "view_conflict" => self.has_lost_disks,
            _ => false,
        }
    }

    fn find_store_set_aside(&mut self) -> Option<Option<String>> {
        if !self.has_lost_disks {
            return Some(None);
        }
        let node = self.pick_running()?;
        match self.query(node, "stores list") {
            Ok(stores) => Some(rows(&stores).first().map(|store| text(store, "id").to_owned())),
            Err(why) => self.fail(&why),
        }
    }

    /// What the alarm `store_set_aside` and the help of `stores export` say.
    fn rescue_store(&mut self, id: &str) -> Option<()> {
        let member = self.pick_running()?;
        let archive = self.command(member, &format!("stores export {id} -"))?;
        let node = self.spare_machine();
        self.configure(node, false);
        self.world.start(node);
        self.await_ready(node)?;
        self.import(node, &archive)?;
        self.stop(&[node])?;
        self.members.insert(node);
        self.start(node);
        self.until(Self::check_health)?;
        self.command(member, &format!("stores delete {id} --yes"))?;
        self.remove(node)
    }

    pub(super) fn import(&mut self, node: usize, archive: &[u8]) -> Option<()> {
        let file = self.world.nodes[node].directory.join("archive");
        std::fs::write(&file, archive).expect("a writable file");
        self.command(node, &format!("data import {}", file.display())).map(drop)
    }
}
