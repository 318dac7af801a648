use clap::Parser;

use super::*;
use crate::command::Args;

/// Every command of `emqx_ctl` 6.3, and its arguments.
const EMQX: &str = "\
status
broker
broker stats
broker metrics
vm all
mnesia
observer status
observer bin_leak
observer load mod
olp status
olp enable
olp disable
eval_erl 1
cluster join emqx@10.0.0.1
cluster leave
cluster force-leave n3
cluster status
cluster status --json
cluster discovery enable
cluster core rebalance plan
clients list
clients show pump-7
clients kick pump-7
clients stats file --batch 100 --sleep 10
session-top --out file --count 10
session-top status
session-top cancel
topics list
topics show a/#
subscriptions list
subscriptions show pump-7
subscriptions add pump-7 a/# 1
subscriptions del pump-7 a/#
exclusive list
exclusive delete a
retainer info
retainer topics
retainer topics 1 100
retainer clean
retainer clean a/#
retainer reindex status
retainer reindex start force
listeners
listeners start tcp:default
listeners stop tcp:default
listeners restart tcp:default
listeners enable tcp:default true
authz cache-clean all
authz cache-clean node n1
authz cache-clean pump-7
pem_cache clean all
pem_cache clean node n1
log set-level debug
log primary-level
log primary-level debug
log outputs list
log outputs enable console
log outputs disable console
log outputs set-level console debug
log handlers list
log handlers start default
log handlers stop default
log handlers set-level default debug
trace list
trace start client pump-7 file all text
trace start topic a/# file
trace start ip_address 10.0.0.1 file
trace start ruleid r1 file
trace stop client pump-7
traces list
traces start slow client pump-7
traces start slow client pump-7 1800 text
traces stop slow
traces delete slow
conf show_keys
conf show
conf show mqtt
conf show --namespace ns
conf load --merge file
conf remove a.b
conf reload --replace
conf cluster_sync status
data export
data export --root-keys mqtt
data export --table-sets users
data export --dir /backup
data import file
admins add ann secret text viewer
admins passwd ann secret
admins del ann
admins mfa ann disable
api_keys list
api_keys add --name ci
cluster_call status
audit
license info
license update file
license history --json
mt purge_ns ns
rebalance start --evacuation --migrate-to n2 --conn-evict-rate 500/s
rebalance start --evacuation --wait-health-check 60
rebalance start --evacuation --redirect-to h1
rebalance start --evacuation --wait-takeover 60
rebalance start --evacuation --sess-evict-rate 500/s
rebalance start --nodes n1,n2 --abs-conn-threshold 1000 --rel-conn-threshold 1.1
rebalance start --conn-evict-rpc-timeout 15
rebalance start --sess-evict-rpc-timeout 15
rebalance start --abs-sess-threshold 1000
rebalance start --rel-sess-threshold 1.1
rebalance start --purge --purge-rate 500/s
rebalance node-status
rebalance node-status n1
rebalance status
rebalance stop
eviction status
ds info
ds set-replicas all s1
rules list
plugins list
gateway list
gateway-registry list
gateway-clients list stomp
gateway-metrics stomp
a2a_registry list
relup status
backup_sync status
sync_request status";

fn parsed(line: &str) -> Result<Args, clap::Error> {
    Args::try_parse_from(line.split(' '))
}

fn hint_for(line: &str) -> Option<String> {
    let args: Vec<OsString> = line.split(' ').map(Into::into).collect();
    parsed(line).err().and_then(|error| replacement_hint(&error, &args))
}

/// Whether the line names a command. It may need more words, for which clap asks.
fn is_command(line: &str) -> bool {
    let missing = [
        ErrorKind::MissingRequiredArgument,
        ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand,
        ErrorKind::MissingSubcommand,
    ];
    parsed(line).map_or_else(|error| missing.contains(&error.kind()), |_| true)
}

#[test]
fn every_emqx_command_works_or_has_hint() {
    for command in EMQX.lines() {
        let line = format!("brokerctl {command}");
        assert!(is_command(&line) || hint_for(&line).is_some(), "`{command}`: {:?}", parsed(&line).err());
    }
}

#[test]
fn hints_name_existing_commands() {
    let line = |word: &str| format!("{}{word} list", if word.starts_with("cluster_sync") { "conf " } else { "" });
    let words = EMQX_COMMANDS.iter().chain(GUESSED_COMMANDS).map(|(word, answer)| (line(word), *answer));
    for (line, answer) in words.chain(arguments::all_hints()) {
        let told = hint_for(&format!("brokerctl --timeout 1s {line}"));
        assert!(told.is_some_and(|told| told.ends_with(answer)), "`{line}` is not answered");
        for command in answer.split('`').filter(|text| text.starts_with("brokerctl ")) {
            assert!(is_command(command), "`{line}` names `{command}`: {:?}", parsed(command).err());
        }
    }
}

#[test]
fn other_mistakes_are_left_to_clap() {
    for line in [
        "brokerctl nosuch",
        "brokerctl clients vm2",
        "brokerctl clients reload",
        "brokerctl rebalance start --nosuch",
        "brokerctl status x",
    ] {
        assert_eq!(hint_for(line), None, "{line}");
    }
}

#[test]
fn unknown_verb_lists_known_verbs() {
    let verbs_for = |line: &str| list_verbs(&parsed(line).err()?, &line.split(' ').map(Into::into).collect::<Vec<_>>());
    assert!(verbs_for("brokerctl -o json users remove ann").is_some_and(|said| said.contains("delete")));
    assert_eq!(verbs_for("brokerctl nosuch"), None);
}
