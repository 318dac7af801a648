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
        while let Some(store) = self.find_store_set_aside()? {
            let (id, reason) = (text(&store, "id"), text(&store, "reason"));
            if self.has_lost_disks {
                self.rescue_store(id)?;
            } else if reason == "ahead" {
                let member = self.pick_running()?;
                self.command(member, &format!("stores delete {id} --yes"))?;
            } else {
                return self.fail(&format!("a store is set aside as {reason}"));
            }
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
        self.check_configuration(&members)?;
        let alarms = self.query(members[0], "alarms list")?;
        match rows(&alarms).iter().find(|alarm| !self.expects_alarm(text(alarm, "name"))) {
            Some(alarm) if alarm["name"] == "alone" && members.len() == 1 => {
                self.try_command(members[0], "cluster leave --keep-clients")?;
                self.restart(members[0]);
                Err("the only node looks for others".to_owned())
            }
            Some(alarm) if self.is_about_removed_node(alarm) => {
                self.try_command(members[0], &format!("cluster force-leave {} --yes", text(alarm, "subject")))?;
                Err("a new node has heard of a removed one".to_owned())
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

    fn is_about_removed_node(&self, alarm: &Value) -> bool {
        let is_from_new_node = |witnesses: &Vec<String>| witnesses.iter().all(|name| alarm["node"] != **name);
        alarm["name"] == "member_down"
            && self.members.iter().all(|member| alarm["subject"] != self.name(*member))
            && self.witnesses.as_ref().is_some_and(is_from_new_node)
    }

    fn expects_alarm(&self, name: &str) -> bool {
        match name {
            "bridge_down" => true,
            "config_conflict" => self.has_edited_apart || self.has_lost_disks,
            "store_lost" | "view_conflict" => self.has_lost_disks,
            "store_set_aside" => self.has_lost_disks || self.has_cut_power,
            _ => false,
        }
    }

    fn find_store_set_aside(&mut self) -> Option<Option<Value>> {
        if !self.expects_alarm("store_set_aside") {
            return Some(None);
        }
        let node = self.pick_running()?;
        match self.query(node, "stores list") {
            Ok(stores) => Some(rows(&stores).first().cloned()),
            Err(why) => self.fail(&why),
        }
    }

    /// What the alarm `store_set_aside` and the help of `stores export` say.
    fn rescue_store(&mut self, id: &str) -> Option<()> {
        let member = self.pick_running()?;
        let archive = self.command(member, &format!("stores export {id} -"))?;
        let node = self.spare_machine();
        self.members.insert(node);
        self.configure(node, true);
        self.prepare_restore(node, &archive);
        self.start(node);
        self.until(Self::check_health)?;
        self.command(member, &format!("stores delete {id} --yes"))?;
        self.remove(node)
    }

    /// What `brokerd --restore` does.
    fn prepare_restore(&self, node: usize, archive: &[u8]) {
        let directory = &self.world.nodes[node].config().node.data_dir;
        std::fs::create_dir_all(directory).expect("a writable directory");
        std::fs::write(directory.join("import.archive"), archive).expect("a writable file");
    }

    pub(super) fn import(&mut self, node: usize, archive: &[u8]) -> Option<()> {
        let file = self.world.nodes[node].directory.join("archive");
        std::fs::write(&file, archive).expect("a writable file");
        self.command(node, &format!("data import {}", file.display())).map(drop)
    }
}
