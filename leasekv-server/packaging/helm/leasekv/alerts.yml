# Prometheus' alerting rules. See docs/server/monitoring.md.
groups:
- name: leasekv
  rules:
  - alert: LeasekvDown
    expr: up{job=~"leasekv.*"} == 0
    for: 1m
  - alert: LeasekvCutOff # from the majority, or there is none
    expr: leasekv_leader_known == 0
    for: 15s
  - alert: LeasekvSplitBrain # two clusters serve; `status` shows both
    expr: sum by (job) (leasekv_leader) > 1
    for: 1m
  - alert: LeasekvNotReady # /ready has the reason
    expr: leasekv_ready == 0
    for: 1m
  - alert: LeasekvLinkMissing
    expr: leasekv_links < leasekv_voters + leasekv_learners - 1
    for: 1m
  - alert: LeasekvFollowerLags # as the leader sees it, or the follower
    expr: leasekv_follower_lag_seconds > 10 or leasekv_follower_lag_entries > 10000 or leasekv_age_seconds > 30
    for: 1m
  - alert: LeasekvCommitsSlow # unless disks are slow, the leader's link may have too little bandwidth: try `member transfer`
    expr: leasekv_commit_wait_seconds > 1 or increase(leasekv_commits_slow_total[2m]) > 5
    for: 1m
  - alert: LeasekvFramesDamaged # the log has the sender's address; check the network and any proxy
    expr: increase(leasekv_frames_damaged_total[15m]) > 0
  - alert: LeasekvLearner # it needs `member add`; leave out members that are meant to stay learners
    expr: leasekv_voter == 0
    for: 15m
  - alert: LeasekvTooFewVoters # use your number
    expr: leasekv_voters < 3
    for: 15m
  - alert: LeasekvDiskFills
    expr: leasekv_disk_free_bytes < 1.25 * leasekv_disk_needed_bytes
    for: 10m
  - alert: LeasekvDiskShort
    expr: leasekv_disk_short == 1
    for: 1m
  - alert: LeasekvMemoryFills
    expr: leasekv_keys_bytes > 0.9 * (leasekv_max_memory_bytes > 0)
    for: 5m
  - alert: LeasekvProcessLarge # use 80 % of your machine's memory
    expr: leasekv_resident_bytes > 6.4e9
    for: 1m
  - alert: LeasekvClientsFill
    expr: leasekv_clients > 0.9 * leasekv_max_clients
    for: 1m
  - alert: LeasekvClientsRefused
    expr: increase(leasekv_connections_rejected_total[5m]) > 0
  - alert: LeasekvSyncsSlow
    expr: histogram_quantile(0.99, rate(leasekv_sync_seconds_bucket[5m])) > 0.1
    for: 5m
  - alert: LeasekvSyncsHang
    expr: leasekv_sync_wait_seconds >= 5 or (leasekv_writes_unsynced > 0 and rate(leasekv_sync_seconds_count[150s]) == 0 unless leasekv_sync_wait_seconds)
    for: 30s
  - alert: LeasekvUpdateUnfinished # upgrade all members, and remove --hold-version
    expr: min by (job) (leasekv_log_version) < max by (job) (leasekv_latest_log_version)
    for: 1h
  - alert: LeasekvCertificateExpires # in two weeks; renew it, and send SIGHUP
    expr: leasekv_certificate_expiry_seconds < 14 * 86400
  - alert: LeasekvReloadFailed # the log has the reason; correct the file, and send SIGHUP
    expr: leasekv_reload_failed == 1
  - alert: LeasekvUsersDiffer # give all members the same file, and send SIGHUP
    expr: min by (job) (leasekv_users_digest) != max by (job) (leasekv_users_digest)
    for: 5m
  - alert: LeasekvLogUnread
    expr: increase(leasekv_log_lines_dropped_total[15m]) > 0
  - alert: LeasekvFrequentElections
    expr: max by (job) (leasekv_term) - max by (job) (leasekv_term offset 15m) > 3
