apiVersion: v2
name: leasekv
description: A replicated, durable key-value store for Redis clients
type: application
# Both are the version in the repository's Cargo.toml.
version: 0.14.0
appVersion: "0.14.0"
keywords: [redis, raft, key-value]
