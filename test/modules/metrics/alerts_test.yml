# SPDX-License-Identifier: Apache-2.0
#
# Tests the alert rules for queues and worker pools: promtool test rules alerts_test.yml
rule_files: [../../../tools/grafana/alerts.yml]
evaluation_interval: 1m
tests:
  - name: failing jobs
    interval: 1m
    input_series:
      - {series: 'ringpost_by_queue_jobs_total{queue="half",code="OK"}', values: 0+10x20}
      - {series: 'ringpost_by_queue_jobs_total{queue="half",code="WORKER_ERROR"}', values: 0+10x10 100x10}
      - {series: 'ringpost_by_queue_jobs_total{queue="mostly-fine",code="OK"}', values: 0+100x20}
      - {series: 'ringpost_by_queue_jobs_total{queue="mostly-fine",code="WORKER_ERROR"}', values: 0+5x20}
      - {series: 'ringpost_by_queue_jobs_total{queue="one-failure",code="WORKER_ERROR"}', values: 0x6 1x14}
      - {series: 'ringpost_by_queue_jobs_total{queue="cancelled",code="CANCELLED"}', values: 0+10x20}
    alert_rule_test:
      - eval_time: 10m
        alertname: RingpostJobsFailing
        exp_alerts:
          - exp_labels: {severity: warning, queue: half}
            exp_annotations: {summary: 50% of the jobs of half fail; ringpostctl queue show lists the codes}
      - {eval_time: 16m, alertname: RingpostJobsFailing, exp_alerts: []}
  - name: the codes of handlers
    interval: 1m
    input_series:
      - {series: 'ringpost_by_queue_jobs_total{queue="bad-input",code="OK"}', values: 0+10x45}
      - {series: 'ringpost_by_queue_jobs_total{queue="bad-input",code="BAD_INPUT"}', values: 0+30x45}
      - {series: 'ringpost_by_queue_jobs_total{queue="broken",code="OK"}', values: 0+10x30 300x15}
      - {series: 'ringpost_by_queue_jobs_total{queue="broken",code="BAD_INPUT"}', values: 0x30 10+10x15}
      - {series: 'ringpost_by_queue_task_attempts_total{queue="bad-input",result="ok"}', values: 0+10x45}
      - {series: 'ringpost_by_queue_task_attempts_total{queue="bad-input",result="failed"}', values: 0+30x45}
      - {series: 'ringpost_by_queue_task_declines_total{queue="bad-input"}', values: 0+30x45}
      - {series: 'ringpost_by_queue_task_attempts_total{queue="broken",result="failed"}', values: 0+30x45}
      - {series: 'ringpost_by_queue_task_declines_total{queue="broken"}', values: 0+30x45}
    alert_rule_test:
      - eval_time: 40m
        alertname: RingpostJobsFailing
        exp_alerts:
          - exp_labels: {severity: warning, queue: broken}
            exp_annotations: {summary: 100% of the jobs of broken fail; ringpostctl queue show lists the codes}
      - eval_time: 40m
        alertname: RingpostTaskAttemptsFailing
        exp_alerts:
          - exp_labels: {severity: warning, queue: broken}
            exp_annotations: {summary: 100% of the attempts of tasks in broken fail; see the logs of the workers}
  - name: faults and failed attempts
    interval: 1m
    input_series:
      - {series: 'ringpost_by_queue_jobs_total{queue="both",code="OK"}', values: 0+15x20}
      - {series: 'ringpost_by_queue_jobs_total{queue="both",code="WORKER_LOST"}', values: 0+5x20}
      - {series: 'ringpost_by_queue_job_faults_total{queue="both"}', values: 0+10x20}
      - {series: 'ringpost_by_queue_task_attempts_total{queue="broken",result="ok"}', values: 7x20}
      - {series: 'ringpost_by_queue_task_attempts_total{queue="broken",result="failed"}', values: 0+2x20}
      - {series: 'ringpost_by_queue_task_attempts_total{queue="some-retries",result="ok"}', values: 0+30x20}
      - {series: 'ringpost_by_queue_task_attempts_total{queue="some-retries",result="failed"}', values: 0+10x20}
    alert_rule_test:
      - eval_time: 10m
        alertname: RingpostJobsFailing
        exp_alerts:
          - exp_labels: {severity: warning, queue: both}
            exp_annotations: {summary: 75% of the jobs of both fail; ringpostctl queue show lists the codes}
      - eval_time: 10m
        alertname: RingpostTaskAttemptsFailing
        exp_alerts:
          - exp_labels: {severity: warning, queue: broken}
            exp_annotations: {summary: 100% of the attempts of tasks in broken fail; see the logs of the workers}
  - name: dead pools with a request every eight minutes
    interval: 1m
    input_series:
      - {series: 'ringpost_by_queue_jobs_total{queue="errors",code="OK"}', values: 0 1x7 2x7 3x7 4x7}
      - {series: 'ringpost_by_queue_job_faults_total{queue="errors"}', values: 0 1x7 2x7 3x7 4x7}
      - {series: 'ringpost_by_queue_workers_ready{queue="dead"}', values: 0x32}
      - {series: 'ringpost_by_queue_jobs_total{queue="dead",code="CANCELLED"}', values: 0 1x7 2x7 3x7 4x7}
    alert_rule_test:
      - eval_time: 28m
        alertname: RingpostJobsFailing
        exp_alerts:
          - exp_labels: {severity: warning, queue: errors}
            exp_annotations: {summary: 100% of the jobs of errors fail; ringpostctl queue show lists the codes}
      - eval_time: 28m
        alertname: RingpostNoWorkerReady
        exp_alerts:
          - exp_labels: {severity: critical, queue: dead}
            exp_annotations: {summary: "No worker is ready for dead, which has had work for 15 minutes; ringpostctl consumers shows the workers"}
  - name: no worker is ready
    interval: 30s
    input_series:
      # No scrape sees a waiting request of this pool.
      - {series: 'ringpost_by_queue_workers_ready{queue="dead"}', values: 0x40}
      - {series: 'ringpost_by_queue_jobs_total{queue="dead",code="CANCELLED"}', values: 0 1x7 2x7 3x7 4x7 5x7}
      - {series: 'ringpost_by_queue_workers_ready{queue="slow-start"}', values: 0x28 1x12}
      - {series: 'ringpost_by_queue_saturated{queue="slow-start"}', values: 1x40}
      - {series: 'ringpost_queue_ready{queue="slow-start"}', values: 5x40}
      - {series: 'ringpost_by_queue_workers_ready{queue="idle"}', values: 0x40}
      - {series: 'ringpost_by_queue_jobs_total{queue="idle",code="OK"}', values: 0 9x39}
      - {series: 'ringpost_by_queue_workers_ready{queue="paused"}', values: 0x40}
      - {series: 'ringpost_by_queue_paused{queue="paused"}', values: 1x40}
      - {series: 'ringpost_queue_ready{queue="paused"}', values: 5x40}
      - {series: 'ringpost_by_queue_workers_ready{queue="brief-workers"}', values: 0x40}
      - {series: 'ringpost_by_queue_deliveries_total{queue="brief-workers"}', values: 0x20 1x20}
      - {series: 'ringpost_queue_ready{queue="brief-workers"}', values: 5x40}
    alert_rule_test:
      - {eval_time: 14m, alertname: RingpostNoWorkerReady, exp_alerts: []}
      - {eval_time: 14m, alertname: RingpostPoolSaturated, exp_alerts: []}
      - {eval_time: 17m, alertname: RingpostJobsUnanswered, exp_alerts: []}
      - eval_time: 17m
        alertname: RingpostNoWorkerReady
        exp_alerts:
          - exp_labels: {severity: critical, queue: dead}
            exp_annotations: {summary: "No worker is ready for dead, which has had work for 15 minutes; ringpostctl consumers shows the workers"}
  - name: the relay of a frozen server frees its slot every ten minutes
    interval: 1m
    input_series:
      - {series: 'ringpost_by_queue_jobs_total{queue="frozen",code="CANCELLED"}', values: 0+5x30}
      - {series: 'ringpost_by_queue_deliveries_total{queue="frozen"}', values: 0 1x10 2x10 3x10}
      - {series: 'ringpost_by_queue_jobs_total{queue="impatient",code="CANCELLED"}', values: 0+5x30}
      - {series: 'ringpost_by_queue_jobs_total{queue="impatient",code="OK"}', values: 0+1x30}
      - {series: 'ringpost_by_queue_deliveries_total{queue="impatient"}', values: 0+6x30}
    alert_rule_test:
      - eval_time: 25m
        alertname: RingpostJobsUnanswered
        exp_alerts:
          - exp_labels: {severity: warning, queue: frozen}
            exp_annotations: {summary: "The workers of frozen take jobs but complete none, and the requesters give up; check whether the workers or their servers hang"}
  - name: failed tasks
    interval: 1m
    input_series:
      - {series: 'ringpost_by_queue_tasks{state="failed",instance="a",queue="mail"}', values: 0x25 1x25}
      - {series: 'ringpost_by_queue_tasks{state="failed",instance="a",queue="new"}', values: _x25 1x25}
      - {series: 'ringpost_by_queue_tasks{state="failed",instance="a",queue="moved"}', values: 7x25 stale}
      - {series: 'ringpost_by_queue_tasks{state="failed",instance="b",queue="moved"}', values: _x26 7x25}
      - {series: 'ringpost_by_queue_tasks{state="failed",instance="b",queue="cards"}', values: 0x50}
      - {series: 'ringpost_by_queue_tasks{declined="true",state="failed",instance="b",queue="cards"}', values: 1+1x50}
    alert_rule_test:
      - eval_time: 30m
        alertname: RingpostTasksFailed
        exp_alerts:
          - exp_labels: {severity: warning, queue: mail}
            exp_annotations: {summary: Tasks of mail have failed for good; ringpostctl task list --state failed shows their errors}
          - exp_labels: {severity: warning, queue: new}
            exp_annotations: {summary: Tasks of new have failed for good; ringpostctl task list --state failed shows their errors}
      - {eval_time: 45m, alertname: RingpostTasksFailed, exp_alerts: []}
  - name: expiring certificates
    interval: 1m
    input_series:
      - {series: 'ringpost_certificate_expiry_timestamp_seconds{instance="a",option="tls.peer_ca_file"}', values: 2592300x20}
      - {series: 'ringpost_certificate_expiry_timestamp_seconds{instance="a",option="tls.cert_file"}', values: 9000000x20}
    alert_rule_test:
      - {eval_time: 2m, alertname: RingpostCertificateExpires, exp_alerts: []}
      - eval_time: 10m
        alertname: RingpostCertificateExpires
        exp_alerts:
          - exp_labels: {severity: warning, instance: a, option: tls.peer_ca_file}
            exp_annotations: {summary: The certificate in tls.peer_ca_file of a has less than 30 days left; replace the file}
  - name: saturated pools
    interval: 1m
    input_series:
      - {series: 'ringpost_by_queue_saturated{queue="full"}', values: 1x20}
      - {series: 'ringpost_by_queue_saturated{queue="bursts"}', values: 1x5 0 1x8 0x5}
    alert_rule_test:
      - eval_time: 12m
        alertname: RingpostPoolSaturated
        exp_alerts:
          - exp_labels: {severity: warning, queue: full}
            exp_annotations: {summary: Messages of full have been waiting for a free slot for 10 minutes; add consumers}
  - name: a streaming worker is not stuck
    interval: 1m
    input_series:
      - {series: 'ringpost_queue_in_flight_oldest_seconds{instance="a",queue="streaming"}', values: 0+60x30}
      - {series: 'ringpost_queue_silent_seconds{instance="a",queue="streaming"}', values: 0x30}
      - {series: 'ringpost_queue_silent_seconds{instance="a",queue="hung"}', values: 0+60x30}
    alert_rule_test:
      - eval_time: 30m
        alertname: RingpostMessageUnacked
        exp_alerts:
          - exp_labels: {severity: warning, instance: a, queue: hung}
            exp_annotations: {summary: A delivery from hung has had no ack and no response chunk for 30m 0s}
  - name: a message that keeps crashing its consumers
    interval: 1m
    input_series:
      - {series: 'ringpost_queue_poison_deliveries{instance="a",queue="images",id="4294967297"}', values: 5+1x10}
      - {series: 'ringpost_queue_poison_deliveries{instance="a",queue="mail",id="4294967298"}', values: _x7 5x2 stale}
    alert_rule_test:
      - eval_time: 10m
        alertname: RingpostPoisonMessage
        exp_alerts:
          - exp_labels: {severity: warning, queue: images, id: "4294967297"}
            exp_annotations: {summary: "Message 4294967297 of images keeps crashing its consumers; fix them and end its pause with ringpostctl parked requeue, or delete it with ringpostctl queue remove"}
  - name: capabilities, groups and affinity
    interval: 1m
    input_series:
      - {series: 'ringpost_by_queue_jobs_without_worker{queue="llm",capability="h100"}', values: 3x45}
      - {series: 'ringpost_by_queue_jobs_without_worker{queue="llm",capability="starting"}', values: _x42 3x3}
      - {series: 'ringpost_by_queue_group_ready{queue="flooded",rank="1"}', values: 9000x45}
      - {series: 'ringpost_by_queue_group_ready{queue="even",rank="1"}', values: 2000x45}
      - {series: 'ringpost_by_queue_groups{queue="flooded"}', values: 9x45}
      - {series: 'ringpost_by_queue_groups{queue="even"}', values: 9x45}
      - {series: 'ringpost_queue_ready{queue="flooded"}', values: 10000x45}
      - {series: 'ringpost_queue_ready{queue="even"}', values: 10000x45}
      - {series: 'ringpost_by_queue_affinity_hits_total{queue="cold"}', values: 0+25x45}
      - {series: 'ringpost_by_queue_affinity_misses_total{queue="cold"}', values: 0+75x45}
      - {series: 'ringpost_by_queue_affinity_hits_total{queue="warm"}', values: 0+90x45}
      - {series: 'ringpost_by_queue_affinity_misses_total{queue="warm"}', values: 0+10x45}
      - {series: 'ringpost_by_queue_affinity_hits_total{queue="no-keys"}', values: 0x45}
      - {series: 'ringpost_by_queue_affinity_misses_total{queue="no-keys"}', values: 0x45}
    alert_rule_test:
      - eval_time: 45m
        alertname: RingpostCapabilityMissing
        exp_alerts:
          - exp_labels: {severity: warning, queue: llm, capability: h100}
            exp_annotations: {summary: Jobs of llm have been waiting for a worker with the capability h100 for 5 minutes}
      - eval_time: 45m
        alertname: RingpostGroupFloods
        exp_alerts:
          - exp_labels: {severity: info, queue: flooded}
            exp_annotations: {summary: One group has 90% of the ready messages of flooded; ringpostctl queue show names the group}
      - eval_time: 45m
        alertname: RingpostAffinityLow
        exp_alerts:
          - exp_labels: {severity: info, queue: cold}
            exp_annotations: {summary: "The affinity hit rate of cold is 25%; the workers lack free slots, or few keys repeat"}

  # Each broken front door and pool raises one alert, and the sound ones raise none at any time.
  - interval: 1m
    input_series:
      - {series: 'up{job="ringpost-http", instance="dead"}', values: 1x5 0x25}
      - {series: 'up{job="ringpost-http", instance="restarted"}', values: 1x5 0 1x25}
      - {series: 'ringpost_http_connected{job="ringpost-http", instance="cut"}', values: 0x30}
      - {series: 'ringpost_http_connected{job="ringpost-http", instance="sound"}', values: 1x30}
      - {series: 'ringpost_http_reload_failed{instance="typo", file="keys.yml"}', values: 1x30}
      - {series: 'ringpost_http_reload_failed{instance="sound", file="keys.yml"}', values: 0x30}
      - {series: 'ringpost_http_relay_jobs_total{queue="key", result="200"}', values: 50x30}
      - {series: 'ringpost_http_relay_jobs_total{queue="key", result="401"}', values: 1+5x30}
      - {series: 'ringpost_http_relay_jobs_total{queue="key", result="CANCELLED"}', values: 1+1x30}
      - {series: 'ringpost_http_relay_jobs_total{queue="path", result="404"}', values: 1+1x30}
      - {series: 'ringpost_http_relay_jobs_total{queue="mixed", result="404"}', values: 1+100x30}
      - {series: 'ringpost_http_relay_jobs_total{queue="mixed", result="200"}', values: 1+1x30}
      - {series: 'ringpost_http_relay_jobs_total{queue="new", result="404"}', values: 1+1x5 6x25}
      - {series: 'ringpost_http_relay_jobs_total{queue="new", result="200"}', values: 1x30}
      - {series: 'ringpost_by_queue_task_space_low{queue="filling"}', values: 0x20 1x10}
      - {series: 'ringpost_by_queue_task_space_low{queue="roomy"}', values: 0x30}
    promql_expr_test:
      - expr: max by (alertname, instance, queue) (max_over_time(ALERTS{alertstate="firing"}[30m]))
        eval_time: 30m
        exp_samples:
          - {labels: '{alertname="RingpostFrontDoorDown", instance="dead"}', value: 1}
          - {labels: '{alertname="RingpostFrontDoorDisconnected", instance="cut"}', value: 1}
          - {labels: '{alertname="RingpostReloadFailed", instance="typo"}', value: 1}
          - {labels: '{alertname="RingpostServersRefuseAll", queue="key"}', value: 1}
          - {labels: '{alertname="RingpostServersRefuseAll", queue="path"}', value: 1}
          - {labels: '{alertname="RingpostOutcomesNearlyFull", queue="filling"}', value: 1}

  # The planned restarts of a node's peers are no failures of its links.
  - interval: 1m
    input_series:
      - {series: 'ringpost_link_downs_total{instance="rolled", reason="closed_by_peer"}', values: 0+1x15}
      - {series: 'ringpost_link_downs_total{instance="cable", reason="heartbeat_timeout"}', values: 0+1x15}
    alert_rule_test:
      - alertname: RingpostLinksFlap
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: warning, instance: cable}
            exp_annotations: {summary: Links of cable failed 15 times in 15 minutes}

  # A sink that follows a failover fails only for a moment.
  - interval: 1m
    input_series:
      - {series: 'ringpost_clickhouse_failures{instance="a", queue="ch:events"}', values: 1+7x10}
      - {series: 'ringpost_postgres_failures{instance="a", event="/config/"}', values: 1+7x10}
      - {series: 'ringpost_postgres_failures{instance="a", event="jobs"}', values: 0x8 3 4}
    alert_rule_test:
      - alertname: RingpostSinkFailing
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: warning, instance: a, queue: "ch:events"}
            exp_annotations: {summary: "A sink of a cannot write ch:events; ringpostctl doctor names the table and the database's error"}
          - exp_labels: {severity: warning, instance: a, event: /config/}
            exp_annotations: {summary: "A sink of a cannot write /config/; ringpostctl doctor names the table and the database's error"}
