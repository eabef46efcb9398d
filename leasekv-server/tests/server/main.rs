//! Tests with real servers on this machine and simple clients: replies, crashes, restarts and invalid connections. No
//! result depends on how long something takes, except for timeouts of 30 to 60 seconds.

mod addresses;
mod certificates;
mod client;
mod cluster;
mod operator;
mod pods;
mod proxy;

mod backup;
mod blocking;
mod clients;
mod command_line;
mod crashes;
mod cut_off;
mod databases;
mod forgetting;
mod harmful;
mod identities;
mod invalid;
mod kubernetes;
mod large_items;
mod limits;
mod links;
mod long_commands;
mod members;
mod monitoring;
mod moving;
mod notifications;
mod operating;
mod pipelines;
mod reference;
mod releases;
mod scripts;
mod sentinel;
mod serving;
mod skipping;
mod slow_disks;
mod standalone;
mod starting;
mod tls;
mod together;
mod transactions;
mod transferring;
mod upgrading;
mod verifying;
