# SPDX-License-Identifier: Apache-2.0
#
# Alert rules for Prometheus (rule_files). The rules expect the scrape job to be named ringpost, as in docs/paths/operator.md.
# Give the targets of edge nodes the label edge="true", so that neither their absence nor their small /run raises an alert.
groups:
  - name: ringpost
    rules:
      - alert: RingpostDown
        expr: up{job="ringpost", edge!="true"} == 0
        for: 1m
        labels: {severity: critical}
        annotations: {summary: "{{ $labels.instance }} does not respond to scrapes"}
      - alert: RingpostNotAcceptingWrites
        expr: etcd_server_has_leader{job="ringpost"} == 0
        for: 1m
        labels: {severity: critical}
        annotations: {summary: "{{ $labels.instance }} refuses writes because it has no Raft leader, or has not finished its first sync"}
      - alert: RingpostMessagesUnaccounted
        # Every message that entered a node has left or is still stored.
        expr: |
          abs(sum by (instance) (ringpost_queue_enqueued_total)
            - sum by (instance) (ringpost_queue_outcomes_total)
            - sum by (instance) (ringpost_queue_messages)) > 0
        labels: {severity: critical}
        annotations: {summary: "{{ $labels.instance }} cannot account for {{ $value }} messages, which is a bug in Ringpost"}
      - alert: RingpostDiskFailed
        expr: ringpost_health_condition{condition="disk_failed"} > 0
        for: 30s
        labels: {severity: critical}
        annotations: {summary: "{{ $labels.instance }} cannot write or read the files of its durable queues; see the log, and repair the disk"}
      - alert: RingpostDataDamaged
        expr: ringpost_health_condition{condition="data_damaged"} > 0
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.instance }} has found damaged messages or files in data_dir; check the disk"}
      - alert: RingpostFewCopies
        expr: ringpost_health_condition{condition="few_copies"} > 0
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "A durable queue of {{ $labels.instance }} lacks copies; see ringpostctl copies"}
      - alert: RingpostTooManyQueues
        expr: ringpost_durable_crowding_queues > 0
        labels: {severity: warning}
        annotations: {summary: "The cluster has 80 % of queues.durable_max or more, and {{ $value }} of its queues begin with {{ $labels.prefix }}; see ringpostctl doctor"}
      - alert: RingpostQueueStopped
        expr: ringpost_durable_queues_few_copies > 0
        for: 30s
        labels: {severity: critical}
        annotations: {summary: "A durable queue of {{ $labels.instance }} has stopped below min_copies; start the missing nodes"}
      - alert: RingpostQueueOffline
        expr: ringpost_health_condition{condition="queue_offline"} > 0
        for: 30s
        labels: {severity: critical}
        annotations: {summary: "A durable queue has no copy that may take over; see ringpostctl copies on {{ $labels.instance }}"}
      - alert: RingpostNoLeader
        expr: ringpost_health_condition{condition="no_leader"} > 0
        for: 30s
        labels: {severity: critical}
        annotations: {summary: "{{ $labels.instance }} knows no Raft leader; start or reconnect a majority of the members"}
      - alert: RingpostBehind
        expr: ringpost_health_condition{condition="behind"} > 0
        for: 30s
        labels: {severity: critical}
        annotations: {summary: "{{ $labels.instance }} is behind the Raft leader or stutters, and refuses clients; ringpostctl doctor names the cause"}
      - alert: RingpostStuttering
        expr: ringpost_health_condition{condition="stuttering"} > 0
        for: 30s
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.instance }} keeps losing time in stalls; check its host for swapping, stolen CPU time and a low CPU limit"}
      - alert: RingpostDiskFull
        expr: ringpost_health_condition{condition="disk_full"} > 0
        labels: {severity: critical}
        annotations: {summary: "{{ $labels.instance }} cannot write to data_dir; free space there"}
      - alert: RingpostDiskNearlyFull
        expr: ringpost_raft_disk_free_bytes{edge!="true"} < 1e9
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.instance }} has less than 1 GB free for data_dir"}
      - alert: RingpostSlowDisk
        expr: ringpost_health_condition{condition="slow_disk"} > 0
        for: 2m
        labels: {severity: warning}
        annotations: {summary: "The disk of {{ $labels.instance }} is very slow, or much slower than those of the other nodes; give data_dir a faster disk"}
      - alert: RingpostIsolated
        expr: ringpost_health_condition{condition="isolated"} > 0
        for: 30s
        labels: {severity: critical}
        annotations: {summary: "{{ $labels.instance }} is cut off from all of its peers; ringpostctl status shows the cause"}
      - alert: RingpostDuplicateNodeId
        expr: ringpost_health_condition{condition="duplicate_node_id"} > 0
        for: 30s
        labels: {severity: critical}
        annotations: {summary: "{{ $labels.instance }} has the same node id as another running node"}
      - alert: RingpostPeerRejected
        expr: ringpost_health_condition{condition="peer_rejected"} > 0
        for: 30s
        labels: {severity: critical}
        annotations: {summary: "{{ $labels.instance }} cannot join a peer: the secret, the cluster UUID or a node id is wrong"}
      - alert: RingpostPeerVersion
        expr: ringpost_health_condition{condition="peer_version"} > 0
        for: 30s
        labels: {severity: critical}
        annotations: {summary: "{{ $labels.instance }} cannot exchange messages with a peer of another version; upgrade all nodes"}
      - alert: RingpostPeerUnreachable
        expr: ringpost_health_condition{condition="peer_unreachable"} > 0
        for: 2m
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.instance }} cannot reach {{ $value }} of its peers; start them, or remove or replace the members that are gone"}
      - alert: RingpostDnsFailing
        expr: ringpost_health_condition{condition="dns_failing"} > 0
        for: 2m
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.instance }} cannot look up the names of its peers; check the name server"}
      - alert: RingpostPeerWithoutLink
        expr: ringpost_health_condition{condition="peer_without_link"} > 0
        for: 30s
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.instance }} has no link to {{ $value }} online peers, so messages use the gRPC fallback"}
      - alert: RingpostPathDegraded
        expr: ringpost_health_condition{condition="path_degraded"} > 0
        for: 30s
        labels: {severity: warning}
        annotations: {summary: "a path from {{ $labels.instance }} to {{ $value }} peers is down or loses packets; see `ringpostctl links`"}
      - alert: RingpostLinkFlapping
        expr: ringpost_health_condition{condition="link_flapping"} > 0
        for: 30s
        labels: {severity: warning}
        annotations: {summary: "the links of {{ $labels.instance }} to {{ $value }} peers fail repeatedly"}
      - alert: RingpostLinkFull
        # The condition lasts for a minute after a single refusal.
        expr: ringpost_health_condition{condition="link_full"} > 0
        for: 2m
        labels: {severity: warning}
        annotations: {summary: "the link from {{ $labels.instance }} to node {{ $labels.peer }} is full, so jobs or messages are refused or expire; send less, or use a faster link"}
      - alert: RingpostLinkDamage
        expr: ringpost_health_condition{condition="link_damage"} > 0
        for: 30s
        labels: {severity: critical}
        annotations: {summary: "{{ $labels.instance }} discards damaged bytes from ports[{{ $labels.peer_port }}] of node {{ $labels.peer }}; set `tso: off` and `checksum: sw` for that port, and see `ringpostctl doctor`"}
      - alert: RingpostMtuBlackHole
        expr: ringpost_health_condition{condition="mtu_black_hole"} > 0
        for: 30s
        labels: {severity: warning}
        annotations: {summary: "the paths from {{ $labels.instance }} to {{ $value }} peers drop full-sized packets; check the MTU of the switches"}
      - alert: RingpostPortDown
        expr: ringpost_health_condition{condition="port_down"} > 0
        for: 30s
        labels: {severity: critical}
        annotations: {summary: "{{ $labels.instance }} has {{ $value }} ports that are down or refuse frames; ringpostctl status names them"}
      - alert: RingpostDuplicateAddress
        expr: ringpost_health_condition{condition="duplicate_address"} > 0
        for: 30s
        labels: {severity: critical}
        annotations: {summary: "{{ $labels.instance }} has {{ $value }} IP addresses that another host also uses; ringpostctl status names the host"}
      - alert: RingpostClockSkew
        expr: ringpost_health_condition{condition="clock_skew"} > 0
        for: 30s
        labels: {severity: critical}
        annotations: {summary: "{{ $labels.instance }} and a peer have clocks that differ by more than a minute; synchronize the clocks with NTP"}
      - alert: RingpostWrongClock
        expr: ringpost_health_condition{condition="wrong_clock"} > 0
        for: 30s
        labels: {severity: critical}
        annotations: {summary: "A majority contradicts the clock of {{ $labels.instance }}, so durable queues do without that member; correct its clock"}
      - alert: RingpostMemoryLow
        expr: ringpost_health_condition{condition="memory_low"} > 0
        for: 30s
        labels: {severity: warning}
        annotations: {summary: "The message memory of {{ $labels.instance }} is nearly full; ringpostctl queues shows the deep queues"}
      - alert: RingpostDispatcherLost
        expr: sum by (instance) (increase(ringpost_queue_dispatchers_lost_total[15m])) > 0
        labels: {severity: critical}
        annotations: {summary: "{{ $labels.instance }} lost the dispatcher of {{ $value }} queues; their messages are lost if that node crashed"}
      - alert: RingpostWritesUnconfirmed
        expr: rate(ringpost_repl_writes_unconfirmed_total[5m]) > 0
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.instance }} accepts writes that its peers do not confirm"}
      - alert: RingpostQueueBacklog
        expr: max by (instance, queue) (ringpost_queue_ready_oldest_seconds) > 300
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "A message in {{ $labels.queue }} has been waiting for a consumer for {{ $value | humanizeDuration }}"}
      - alert: RingpostMessageUnacked
        expr: max by (instance, queue) (ringpost_queue_silent_seconds) > 900
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "A delivery from {{ $labels.queue }} has had no ack and no response chunk for {{ $value | humanizeDuration }}"}
      - alert: RingpostPoisonMessage
        expr: max by (queue, id) (ringpost_queue_poison_deliveries) > 0
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "Message {{ $labels.id }} of {{ $labels.queue }} keeps crashing its consumers; fix them and end its pause with ringpostctl parked requeue, or delete it with ringpostctl queue remove"}
      - alert: RingpostJobsFailing
        # A fault, such as a response with the status 500, has the code OK, so no job counts twice.
        # A handler's own code usually blames the input, and counts only if nearly all jobs fail.
        # The last part covers a pool with few requests.
        expr: |
          (sum by (queue) (increase(ringpost_by_queue_jobs_total{code=~"WORKER_ERROR|WORKER_LOST|DEADLINE_EXCEEDED|OVERLOADED|REJECTED|TOO_LARGE|INTERNAL"}[5m])
            or increase(ringpost_by_queue_job_faults_total[5m])) >= 3)
          / sum by (queue) (increase(ringpost_by_queue_jobs_total{code!="CANCELLED"}[5m])) >= 0.1
          or
          (sum by (queue) (increase(ringpost_by_queue_jobs_total{code!~"OK|CANCELLED"}[5m])
            or increase(ringpost_by_queue_job_faults_total[5m])) >= 3)
          / sum by (queue) (increase(ringpost_by_queue_jobs_total{code!="CANCELLED"}[5m])) >= 0.9
          or
          (sum by (queue) (increase(ringpost_by_queue_jobs_total{code!~"OK|CANCELLED"}[30m])
            or increase(ringpost_by_queue_job_faults_total[30m])) >= 3)
          / sum by (queue) (increase(ringpost_by_queue_jobs_total{code!="CANCELLED"}[30m])) >= 0.9
        for: 2m
        labels: {severity: warning}
        annotations: {summary: "{{ $value | humanizePercentage }} of the jobs of {{ $labels.queue }} fail; ringpostctl queue show lists the codes"}
      - alert: RingpostTaskAttemptsFailing
        # An attempt that its handler has declined counts only if nearly all of at least ten attempts fail.
        expr: |
          (sum by (queue) (increase(ringpost_by_queue_task_attempts_total{result="failed"}[5m])
            or -increase(ringpost_by_queue_task_declines_total[5m])) >= 3)
          / sum by (queue) (increase(ringpost_by_queue_task_attempts_total[5m])) >= 0.5
          or
          sum by (queue) (increase(ringpost_by_queue_task_attempts_total{result="failed"}[5m]))
          / (sum by (queue) (increase(ringpost_by_queue_task_attempts_total[5m])) >= 10) >= 0.9
        for: 2m
        labels: {severity: warning}
        annotations: {summary: "{{ $value | humanizePercentage }} of the attempts of tasks in {{ $labels.queue }} fail; see the logs of the workers"}
      - alert: RingpostNoWorkerReady
        # Clients give up, so a dead pool's queue is often empty, and the jobs that have ended show the demand too.
        # A delivery shows a worker that was ready only between two scrapes. `for` must exceed your longest cold start.
        expr: |
          max by (queue) (last_over_time(ringpost_by_queue_workers_ready[1m])) == 0
          and on (queue) (ringpost_queue_ready > 0 or increase(ringpost_by_queue_jobs_total[10m]) > 0)
          unless on (queue) (ringpost_by_queue_paused > 0 or increase(ringpost_by_queue_deliveries_total[1m]) > 0)
        for: 15m
        labels: {severity: critical}
        annotations: {summary: "No worker is ready for {{ $labels.queue }}, which has had work for 15 minutes; ringpostctl consumers shows the workers"}
      - alert: RingpostJobsUnanswered
        # A frozen server can look ready, and its clients leave before any job fails.
        expr: |
          sum by (queue) (increase(ringpost_by_queue_jobs_total{code="CANCELLED"}[5m])) > 0
          and on (queue) increase(ringpost_by_queue_deliveries_total[15m]) > 0
          unless on (queue) (ringpost_by_queue_paused > 0 or increase(ringpost_by_queue_jobs_total{code="OK"}[5m]) > 0)
        for: 15m
        labels: {severity: warning}
        annotations: {summary: "The workers of {{ $labels.queue }} take jobs but complete none, and the requesters give up; check whether the workers or their servers hang"}
      - alert: RingpostPoolSaturated
        expr: |
          max by (queue) (ringpost_by_queue_saturated) > 0
          unless max by (queue) (max_over_time(ringpost_by_queue_workers_ready[2m])) == 0
        for: 10m
        labels: {severity: warning}
        annotations: {summary: "Messages of {{ $labels.queue }} have been waiting for a free slot for 10 minutes; add consumers"}
      - alert: RingpostCapabilityMissing
        expr: max by (queue, capability) (ringpost_by_queue_jobs_without_worker) > 0
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "Jobs of {{ $labels.queue }} have been waiting for a worker with the capability {{ $labels.capability }} for 5 minutes"}
      - alert: RingpostGroupFloods
        expr: |
          (max by (queue) (ringpost_by_queue_group_ready{rank="1"}) >= 1000) / sum by (queue) (ringpost_queue_ready) > 0.8
          and max by (queue) (ringpost_by_queue_groups) > 1
        for: 15m
        labels: {severity: info}
        annotations: {summary: "One group has {{ $value | humanizePercentage }} of the ready messages of {{ $labels.queue }}; ringpostctl queue show names the group"}
      - alert: RingpostAffinityLow
        expr: |
          sum by (queue) (rate(ringpost_by_queue_affinity_hits_total[10m]))
            / (sum by (queue) (rate(ringpost_by_queue_affinity_hits_total[10m]) + rate(ringpost_by_queue_affinity_misses_total[10m])) > 0.1) < 0.5
        for: 30m
        labels: {severity: info}
        annotations: {summary: "The affinity hit rate of {{ $labels.queue }} is {{ $value | humanizePercentage }}; the workers lack free slots, or few keys repeat"}
      - alert: RingpostPutsRefused
        expr: sum by (instance) (rate(ringpost_queue_refusals_total{reason=~"depth|bytes|memory|limit|unavailable"}[5m])) > 0
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.instance }} refuses puts; ringpostctl show drops lists the reasons"}
      - alert: RingpostDeadLetters
        expr: sum by (instance) (increase(ringpost_queue_dead_letters_total[15m])) > 0
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.instance }} put {{ $value }} messages into dead-letter queues"}
      - alert: RingpostTasksFailed
        # The number has risen within 15 minutes, or the queue is new and has begun with failures.
        expr: |
          max by (queue) (ringpost_by_queue_tasks{state="failed",declined=""}
            > min_over_time(ringpost_by_queue_tasks{state="failed",declined=""}[15m]))
          or
          (max by (queue) (ringpost_by_queue_tasks{state="failed",declined=""}) > 0
            unless on (queue) ringpost_by_queue_tasks{state="failed",declined=""} offset 15m)
        labels: {severity: warning}
        annotations: {summary: "Tasks of {{ $labels.queue }} have failed for good; ringpostctl task list --state failed shows their errors"}
      - alert: RingpostOutcomesNearlyFull
        expr: max by (queue) (ringpost_by_queue_task_space_low) > 0
        labels: {severity: warning}
        annotations: {summary: "Kept outcomes are about to stop the tasks of {{ $labels.queue }}, or have stopped them; lower the queue's keep_success_ms, or raise its quota or limits.queue_memory_bytes"}
      - alert: RingpostSinkFailing
        expr: ringpost_clickhouse_failures > 0 or ringpost_postgres_failures > 0
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "A sink of {{ $labels.instance }} cannot write {{ or $labels.queue $labels.event }}; ringpostctl doctor names the table and the database's error"}
      - alert: RingpostCertificateExpires
        expr: ringpost_certificate_expiry_timestamp_seconds - time() < 30 * 86400
        labels: {severity: warning}
        annotations: {summary: "The certificate in {{ $labels.option }} of {{ $labels.instance }} has less than 30 days left; replace the file"}
      - alert: RingpostBuffersLow
        expr: ringpost_pool_free{pool="queue"} / ringpost_pool_size{pool="queue"} < 0.125
        for: 2m
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.instance }} has few free buffers; raise dpdk.memory_mib"}
      - alert: RingpostShardSaturated
        expr: ringpost_shard_busy_ratio > 0.95
        for: 10m
        labels: {severity: warning}
        annotations: {summary: "Shard {{ $labels.shard }} of {{ $labels.instance }} is busy more than 95 % of the time"}
      - alert: RingpostSlowLoop
        expr: rate(ringpost_shard_slow_loops_total[5m]) > 10
        for: 10m
        labels: {severity: warning}
        annotations: {summary: "Shard {{ $labels.shard }} of {{ $labels.instance }} is often preempted; give the shard a CPU of its own"}
      - alert: RingpostRingFull
        expr: max by (instance, from, to) (ringpost_ring_used / ringpost_ring_size) > 0.8
        for: 1m
        labels: {severity: warning}
        annotations: {summary: "The ring from {{ $labels.from }} to {{ $labels.to }} of {{ $labels.instance }} is nearly full"}
      - alert: RingpostRetransmits
        expr: |
          sum by (instance) (rate(ringpost_tcp_rtx_segments_total[5m]))
            / sum by (instance) (rate(ringpost_tcp_tx_segments_total[5m])) > 0.01
        for: 10m
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.instance }} retransmits more than 1 % of its TCP segments"}
      - alert: RingpostLinksFlap
        # A rolling restart closes each link in an orderly way.
        expr: sum by (instance) (increase(ringpost_link_downs_total{reason!~"closed_by_peer|node_stopping"}[15m])) > 3
        labels: {severity: warning}
        annotations: {summary: "Links of {{ $labels.instance }} failed {{ $value | printf \"%.0f\" }} times in 15 minutes"}
  # These rules expect the front doors in the job ringpost-http, as in docs/how-to/http-servers.md.
  - name: ringpost-http
    rules:
      - alert: RingpostFrontDoorDown
        expr: up{job="ringpost-http"} == 0
        for: 1m
        labels: {severity: critical}
        annotations: {summary: "The front door {{ $labels.instance }} does not respond to scrapes; see its log, and start it"}
      - alert: RingpostFrontDoorDisconnected
        expr: ringpost_http_connected{job="ringpost-http"} == 0
        for: 1m
        labels: {severity: critical}
        annotations: {summary: "The front door {{ $labels.instance }} reaches no node, and answers 503; check its --servers and its login"}
      - alert: RingpostReloadFailed
        expr: ringpost_http_reload_failed > 0
        for: 1m
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.instance }} cannot reload {{ $labels.file }}, so the old content, such as a revoked key, stays in force; see the log, and repair the file"}
      - alert: RingpostServersRefuseAll
        # Any other status shows that the servers work. increase() misses the first response with a status, whose series is new.
        expr: |
          sum by (queue) (increase(ringpost_http_relay_jobs_total{result=~"401|404"}[10m])) >= 3
          unless on (queue) increase(ringpost_http_relay_jobs_total{result=~"[0-9]+", result!~"401|404"}[10m]) > 0
          unless on (queue) (ringpost_http_relay_jobs_total{result=~"[0-9]+", result!~"401|404"}
            unless ringpost_http_relay_jobs_total offset 10m)
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "The servers of {{ $labels.queue }} answer nothing but 401 or 404; check the key and the URL that their relays use, and the name of the model"}
