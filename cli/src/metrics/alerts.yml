# Alert rules for Mews. Add this file to `rule_files` in the Prometheus configuration, and scrape each node with a job named mews:
#
#   scrape_configs:
#     - job_name: mews
#       static_configs: [{ targets: ["node-1:3903", "node-2:3903"] }]
#       authorization: { credentials_file: /etc/prometheus/mews.token } # if `metrics_token` is set
groups:
  - name: mews
    rules:
      # This rule covers every problem of `mews status`, with the delays of the built-in alerts. Its label `severity` is warning, error or critical.
      - alert: MewsProblem
        expr: max by (code, severity, id, name) (mews_pressing_problems) > 0
        for: 3m
        annotations:
          summary: "Mews has the problem {{ $labels.code }}{{ with or $labels.name $labels.id }} ({{ . }}){{ end }}"
          description: "`mews status` shows its cause and the next step."

      - alert: MewsDown
        expr: up{job="mews"} == 0 unless on () (count(up{job="mews"} == 0) <= max(mews_storage_nodes_away))
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} is unreachable"
          description: "Prometheus cannot scrape its metrics. Check that the daemon runs and its Admin API is reachable."

      - alert: MewsUnavailable
        expr: cluster_available == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "Some data is unavailable"
          description: "{{ $labels.instance }} reports partitions without a quorum. Find the nodes that are down with `mews status`."

      - alert: MewsNotWritable
        expr: mews_cluster_writable == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "Some data is read-only"
          description: "{{ $labels.instance }} reports too few storage nodes that are up and have free disk space. See `mews status`."

      - alert: MewsNeedsAttention
        expr: mews_nodes_with_problems > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "Nodes that need attention: {{ $value }}"
          description: "Data is lost or unreadable, or a decision is due. `mews status` says what to do."

      - alert: MewsDegraded
        expr: cluster_healthy == 0 unless on (instance) (cluster_storage_nodes - cluster_storage_nodes_ok == mews_storage_nodes_away > 0)
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "A storage node is down"
          description: "Reported by {{ $labels.instance }}. All data is available, but with fewer replicas. See `mews status`."

      - alert: MewsDiskFilling
        expr: garage_local_disk_avail / garage_local_disk_total < 0.15 unless on (instance) mews_unwritable_directories > 0
        for: 30m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }}: {{ $value | humanizePercentage }} free for {{ $labels.volume }}"
          description: "Add disk space, or reduce the capacity of the node in the layout."

      # The trend of a week, because deleted data stays for days. A new node needs two days of it.
      - alert: MewsDiskFullInTwoWeeks
        expr: predict_linear(garage_local_disk_avail[7d], 14 * 86400) < 0 and garage_local_disk_avail offset 2d unless on (instance) mews_unwritable_directories > 0
        for: 6h
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }}: {{ $labels.volume }} will be full within two weeks"
          description: "That is the trend of the last week. `mews stats` names the disk that limits the cluster."

      - alert: MewsDiskFull
        expr: garage_local_disk_avail / garage_local_disk_total < 0.05 unless on (instance) mews_unwritable_directories > 0
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }}: {{ $value | humanizePercentage }} free for {{ $labels.volume }}"
          description: "The node rejects writes once only the reserve is left. Deletions still work and free space after about twenty minutes."

      - alert: MewsDiskReadOnly
        expr: mews_unwritable_directories > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }}: {{ $value }} directories are not writable"
          description: "The disk is read-only, failing, hung or missing, and the node stores no more data there. `mews status` says what to do."

      - alert: MewsDiskErrors
        expr: mews_disk_errors > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }}: {{ $value }} {{ $labels.kind }} errors in {{ $labels.path }}"
          description: "The disk may be dying. See `mews disk list`; `mews disk clear` resets the counts."

      - alert: MewsCopiesMissing
        expr: max by (id) (mews_missing_blocks) > 0
        for: 30m
        labels: { severity: warning }
        annotations:
          summary: "Node {{ $labels.id }} lacks {{ $value }} blocks"
          description: "Until they are fetched, some data has fewer replicas. Check for a full disk and for nodes that are down with `mews status`."

      - alert: MewsNodeLags
        expr: max by (id) (mews_catch_up_seconds) > 6 * 3600
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "Node {{ $labels.id }} needs {{ $value | humanizeDuration }} to catch up"
          description: "Until then, some data has fewer replicas. `mews status` shows its lag and the rates of the connections; `mews worker get` shows a limit of background traffic."

      - alert: MewsLineCongested
        expr: max by (from_zone, to_zone) (mews_line_round_trip_seconds) > 2
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "A round trip from zone {{ $labels.from_zone }} to {{ $labels.to_zone }} takes {{ $value | humanizeDuration }}"
          description: "Requests need several round trips, and time out after 10 s. Check the connection and the queue of its router; `mews status` shows its rate."

      - alert: MewsBlocksMissing
        expr: block_resync_errored_blocks > 0
        for: 1h
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }}: {{ $value }} blocks are unavailable on all nodes"
          description: "Objects with these blocks are damaged. See `mews block list-errors`."

      - alert: MewsBlocksDamaged
        expr: increase(block_corruption_counter[1h]) > 0
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }}: a disk has damaged blocks"
          description: "They are fetched again from other nodes. Replace the disk if it damages more blocks."

      - alert: MewsResyncBacklog
        expr: block_resync_queue_length > 1000 and deriv(block_resync_queue_length[1h]) >= 0
        for: 2h
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }}: the queue of {{ $value }} blocks to fetch does not shrink"
          description: "Check that the other nodes are reachable and the disks have free space. See `mews worker list`."

      - alert: MewsErrors
        expr: sum by (instance, api_endpoint) (rate(api_s3_error_counter{status_code=~"5..",status_code!="501"}[5m])) / sum by (instance, api_endpoint) (rate(api_s3_request_counter[5m])) > 0.05
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }}: {{ $value | humanizePercentage }} of the {{ $labels.api_endpoint }} requests fail"
          description: "See the log of the node."

      - alert: MewsSlow
        expr: histogram_quantile(0.99, sum by (instance, le) (rate(api_s3_request_duration_bucket{api_endpoint=~"HeadObject|ListObjectsV2"}[5m]))) > 2
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }}: requests take {{ $value | humanizeDuration }}"
          description: "The 99th percentile of requests without data. Check for an overloaded disk or network link."

      - alert: MewsSlowCommits
        expr: histogram_quantile(0.99, sum by (instance, le) (rate(mews_commit_duration_seconds_bucket[5m]))) > 1
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }}: database commits take {{ $value | humanizeDuration }}"
          description: "The metadata disk syncs slowly, which delays every write."

      - alert: MewsPeersTimeOut
        expr: sum by (instance) (rate(rpc_timeout_counter[5m])) > 0.1
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }}: requests to other nodes time out"
          description: "The nodes are connected, but overloaded or on a slow network."

      - alert: MewsClockSkew
        expr: abs(mews_peer_clock_skew_seconds) > 5
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "The clocks of {{ $labels.instance }} and {{ $labels.id }} differ by {{ $value | humanizeDuration }}"
          description: "The clock decides which concurrent write wins, and which signatures are valid. Run NTP on all nodes."

      - alert: MewsLayoutWaits
        expr: mews_layout_waiting_nodes > 0
        for: 12h
        labels: { severity: warning }
        annotations:
          summary: "A layout change is waiting for {{ $value }} nodes"
          description: "Find them with `mews layout history`. Skip permanently lost nodes with `mews layout skip-dead-nodes`."

      - alert: MewsRecovering
        expr: mews_recovering == 1
        for: 2h
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} is still fetching lost metadata"
          description: "Until then, it does not count for read quorums."

      - alert: MewsCertificateExpires
        expr: mews_certificate_expires_soon == 1
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }}: a TLS certificate expires soon, or is missing"
          description: "`mews status` names it, and the last error if it could not be renewed."

      - alert: MewsBackupOverdue
        expr: max by (code) (mews_problems{code="backup-overdue"}) > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "Overdue backups: {{ $value }}"
          description: "`mews backup list` shows the last success and the last failure of each."

      - alert: MewsBackupKeepsDeletion
        expr: max by (code) (mews_problems{code="backup-deletion"}) > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "Buckets of which most was deleted or overwritten: {{ $value }}"
          description: "A backup keeps those objects. `mews fix` asks whether that was meant."

      - alert: MewsWebhookFails
        expr: max by (code) (mews_problems{code="webhook-failing"}) > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "Webhooks whose events are waiting: {{ $value }}"
          description: "Events are dropped after three days. `mews status` names the webhook and its error."

      - alert: MewsWorkerFails
        expr: mews_job_failures > 3
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }}: the background job {{ $labels.worker }} keeps failing"
          description: "See the last error with `mews worker list`, and all errors in the log of the node."

      - alert: MewsPanics
        expr: increase(mews_panics_total[1h]) > 0
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }}: a request or job panicked"
          description: "The node keeps running. Please report this bug, with the log lines of the panic."
