//! The harness of the black-box tests. Runs both binaries, speaks MQTT byte by byte, and waits for events instead of
//! sleeping. Does not use the broker's codec, so that a codec bug cannot cancel itself out.
#![allow(clippy::unwrap_used, clippy::expect_used, reason = "a test that cannot go on says so by panicking")]

pub mod admin;
pub mod api;
pub mod balancer;
pub mod binaries;
pub mod broker;
pub mod clock;
pub mod cluster;
pub mod codes;
pub mod ctl;
pub mod discovery;
pub mod failover;
pub mod history;
pub mod http;
pub mod http_service;
pub mod in_process;
pub mod load;
pub mod load_checker;
pub mod malformed;
pub mod mock_broker;
pub mod mosquitto;
pub mod nats;
pub mod netns;
pub mod node;
pub mod npm;
pub mod packet;
pub mod paho;
pub mod pki;
pub mod ports;
pub mod raw;
pub mod read;
pub mod rumqtt;
pub mod sandbox;
pub mod scram;
pub mod seed;
pub mod startup;
pub mod stores;
pub mod stories;
pub mod tokens;
pub mod users;
pub mod wait;
pub mod webhook;
