# Unit tests for the alerts. Run: promtool test rules alerts_test.yml
rule_files: [alerts.yml]
evaluation_interval: 1m

tests:
  - name: no alert fires for healthy servers with normal client activity
    interval: 1m
    input_series:
      - {series: 'up{job="rmd", instance="a"}', values: '1x30'}
      - {series: 'up{job="etcd", instance="e"}', values: '1x30'}
      - {series: 'etcd_server_has_leader{job="etcd", instance="e"}', values: '1x30'}
      - {series: 'etcd_mvcc_db_total_size_in_bytes{job="etcd", instance="e"}', values: '10x30'}
      - {series: 'etcd_server_quota_backend_bytes{job="etcd", instance="e"}', values: '100x30'}
      - {series: 'rmd_client_certificate_expires_soon{job="rmd", instance="a"}', values: '0x30'}
      - {series: 'rmd_ready{job="rmd", instance="a"}', values: '1x30'}
      - {series: 'rmd_coordinator_connected{job="rmd", instance="a"}', values: '1x30'}
      - {series: 'rmd_coordinator_warnings{job="rmd", instance="a"}', values: '0x30'}
      - {series: 'rmd_reports_missing{job="rmd", instance="a"}', values: '0x30'}
      - {series: 'rmd_leases_lost_total{job="rmd", instance="a"}', values: '3x30'}
      - {series: 'rm_lease_jeopardies_total{job="rmd", instance="a"}', values: '1x30'}
      - {series: 'rmd_claims_total{job="rmd", instance="a", result="refused"}', values: '2x30'}
      - {series: 'rmd_claims_total{job="rmd", instance="a", result="confirmed"}', values: '0+5x30'}
      - {series: 'rmd_forced_releases_total{job="rmd", instance="a"}', values: '1x30'}
      - {series: 'rm_lock_oldest_wait_seconds{job="rmd", instance="a", type="rw-lock"}', values: '0 90 2x28'}
      - {series: 'rmd_sessions{job="rmd", instance="a"}', values: '1000+10x30'}
      - {series: 'rmd_sessions_max{job="rmd", instance="a"}', values: '32768x30'}
      - {series: 'process_open_fds{job="rmd", instance="a"}', values: '1000+10x30'}
      - {series: 'rmd_clients_max_fds{job="rmd", instance="a"}', values: '65472x30'}
      - {series: 'rmd_objects_suspended{job="rmd", instance="a"}', values: '0x30'}
      - {series: 'rm_txn_oldest_pending_seconds{job="rmd", instance="a"}', values: '0 90 2x28'}
      - {series: 'rmd_data_dir_usable{job="rmd", instance="a"}', values: '1x30'}
      - {series: 'rmd_data_dir_free_bytes{job="rmd", instance="a"}', values: '1000000000x30'}
      - {series: 'rmd_certificate_expiry_seconds{job="rmd", instance="a", file="a.pem", role="own"}', values: '7776000x30'}
      - {series: 'process_start_time_seconds{job="rmd", instance="a"}', values: '10x15 900x15'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 11m, exp_samples: []}
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 21m, exp_samples: []}

  - name: no alert fires for correct clocks that are scraped at different times
    interval: 30s
    input_series:
      - {series: 'rmd_clock_seconds{job="rmd", instance="a"}', values: '0 _ 60 _ 120 _ 180 _ 240 _ 300 _ 360 _ 420 _ 480 _ 540 _ 600 _ 660 _'}
      - {series: 'rmd_clock_seconds{job="rmd", instance="b"}', values: '_ 30 _ 90 _ 150 _ 210 _ 270 _ 330 _ 390 _ 450 _ 510 _ 570 _ 630 _ 690'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 11m, exp_samples: []}

  - name: each fault fires only its own alert, and only for the affected server
    interval: 1m
    input_series:
      - {series: 'up{job="rmd", instance="down"}', values: '0x10'}
      - {series: 'up{job="etcd", instance="etcd down"}', values: '0x10'}
      - {series: 'etcd_server_has_leader{job="rmd-etcd", instance="etcd alone"}', values: '0x10'}
      - {series: 'etcd_mvcc_db_total_size_in_bytes{job="etcd", instance="etcd full"}', values: '90x10'}
      - {series: 'etcd_server_quota_backend_bytes{job="etcd", instance="etcd full"}', values: '100x10'}
      - {series: 'rmd_client_certificate_expires_soon{job="rmd", instance="old client"}', values: '1x10'}
      - {series: 'rmd_ready{job="rmd", instance="suspended"}', values: '0x10'}
      - {series: 'rmd_coordinator_connected{job="rmd", instance="cut off"}', values: '0x10'}
      - {series: 'rmd_coordinator_warnings{job="rmd", instance="full etcd"}', values: '1x10'}
      - {series: 'rmd_reports_missing{job="rmd", instance="waits"}', values: '1x10'}
      - {series: 'rmd_leases_lost_total{job="rmd", instance="dead client"}', values: '0x7 1x3'}
      - {series: 'rm_lease_jeopardies_total{job="rmd", instance="relay"}', values: '0x7 1x3'}
      - {series: 'rmd_claims_total{job="rmd", instance="successor", result="refused"}', values: '0x7 1x3'}
      - {series: 'rmd_forced_releases_total{job="rmd", instance="forced"}', values: '0x7 1x3'}
      - {series: 'rm_lock_oldest_wait_seconds{job="rmd", instance="jam", type="rw-lock"}', values: '0+60x10'}
      - {series: 'rmd_sessions{job="rmd", instance="crowded"}', values: '31000x10'}
      - {series: 'rmd_sessions_max{job="rmd", instance="crowded"}', values: '32768x10'}
      - {series: 'process_open_fds{job="rmd", instance="few files"}', values: '48x10'}
      - {series: 'rmd_clients_max_fds{job="rmd", instance="few files"}', values: '48x10'}
      - {series: 'rmd_data_dir_usable{job="rmd", instance="read only"}', values: '0x10'}
      - {series: 'rmd_data_dir_free_bytes{job="rmd", instance="full disk"}', values: '4096x10'}
      - {series: 'rmd_objects_suspended{job="rmd", instance="blank disk"}', values: '1x10'}
      - {series: 'rm_txn_oldest_pending_seconds{job="rmd", instance="in doubt"}', values: '0+60x10'}
      - {series: 'rmd_clock_seconds{job="rmd", instance="slow clock"}', values: '0+54x10'}
      - {series: 'rmd_certificate_expiry_seconds{job="rmd", instance="old", file="a.pem", role="own"}', values: '864000x10'}
      - {series: 'process_start_time_seconds{job="rmd", instance="crashes"}', values: '0+60x10'}
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 10m
        exp_samples:
          - {labels: '{alertname="RmdDown", instance="down"}', value: 1}
          - {labels: '{alertname="RmdEtcdDown", instance="etcd down"}', value: 1}
          - {labels: '{alertname="RmdEtcdDown", instance="etcd alone"}', value: 1}
          - {labels: '{alertname="RmdEtcdNearlyFull", instance="etcd full"}', value: 1}
          - {labels: '{alertname="RmdClientCertificateExpiresSoon", instance="old client"}', value: 1}
          - {labels: '{alertname="RmdNotReady", instance="suspended"}', value: 1}
          - {labels: '{alertname="RmdCoordinatorAway", instance="cut off"}', value: 1}
          - {labels: '{alertname="RmdCoordinatorWarns", instance="full etcd"}', value: 1}
          - {labels: '{alertname="RmdReportsMissing", instance="waits"}', value: 1}
          - {labels: '{alertname="RmdLeasesLost", instance="dead client"}', value: 1}
          - {labels: '{alertname="RmdOwnLeaseInJeopardy", instance="relay"}', value: 1}
          - {labels: '{alertname="RmdClaimsRefused", instance="successor"}', value: 1}
          - {labels: '{alertname="RmdForcedRelease", instance="forced"}', value: 1}
          - {labels: '{alertname="RmdLongWait", instance="jam"}', value: 1}
          - {labels: '{alertname="RmdSessionsNearLimit", instance="crowded"}', value: 1}
          - {labels: '{alertname="RmdFilesNearLimit", instance="few files"}', value: 1}
          - {labels: '{alertname="RmdDataDirUnusable", instance="read only"}', value: 1}
          - {labels: '{alertname="RmdDataDirUnusable", instance="full disk"}', value: 1}
          - {labels: '{alertname="RmdObjectsSuspended", instance="blank disk"}', value: 1}
          - {labels: '{alertname="RmdTransactionStuck", instance="in doubt"}', value: 1}
          - {labels: '{alertname="RmdClockWrong", instance="slow clock"}', value: 1}
          - {labels: '{alertname="RmdCertificateExpiresSoon", instance="old"}', value: 1}
          - {labels: '{alertname="RmdRestartsOften", instance="crashes"}', value: 1}
