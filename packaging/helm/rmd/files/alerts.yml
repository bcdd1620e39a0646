# Prometheus alerting rules for rmd. See docs/operations/monitoring.md for the setup and
# docs/reference/metrics.md for the metrics.
#
# List this file under `rule_files` in prometheus.yml. Name the scrape job `rmd`, because RmdDown
# and RmdRestartsOften select it by name. Name etcd's job `etcd` or `rmd-etcd`.
# Durations assume the default lease of 15 s.
# To test the rules, run `promtool test rules alerts_test.yml`.
groups:
  - name: rmd
    rules:
      - alert: RmdDown
        expr: up{job="rmd"} == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} is not responding to scrapes"
          description: "Clients lose their locks when their leases expire, unless another member takes over. Check that rmd is running, and read its log."

      - alert: RmdNotReady
        expr: rmd_ready == 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} is not ready to grant locks"
          description: "See /readyz for the reason. The server may have restarted, lost contact with its cluster coordinator, or be waiting for other members."

      - alert: RmdCoordinatorAway
        expr: rmd_coordinator_connected == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} cannot reach its cluster coordinator"
          description: "A member without a coordinator is suspended, unless member promises are in effect. A suspended member grants no locks, and its clients lose the locks they hold. Restore access to etcd."

      - alert: RmdCoordinatorWarns
        expr: rmd_coordinator_warnings > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} reports a problem with its cluster coordinator"
          description: "Run rmctl members or rmctl doctor for details. For example, etcd may be nearly full, or a link between members may be broken."

      - alert: RmdEtcdDown
        expr: up{job=~"(rmd-)?etcd"} == 0 or etcd_server_has_leader{job=~"(rmd-)?etcd"} == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "the etcd server {{ $labels.instance }} is down or has no leader"
          description: "If another etcd server fails, the cluster stops granting locks. Read this server's log, and start or replace it."

      - alert: RmdEtcdNearlyFull
        expr: etcd_mvcc_db_total_size_in_bytes{job=~"(rmd-)?etcd"} / etcd_server_quota_backend_bytes > 0.8
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "the etcd server {{ $labels.instance }} is at {{ $value | humanizePercentage }} of its quota"
          description: "At the quota, all members lose their membership. Run the commands in docs/operations/troubleshooting.md#etcd-is-full."

      - alert: RmdReportsMissing
        expr: rmd_reports_missing > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is waiting for reports from {{ $value }} members"
          description: "The server cannot grant the locks it took over until the reports arrive. Check connectivity between the members."

      - alert: RmdLeasesLost
        expr: increase(rmd_leases_lost_total[5m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "clients of {{ $labels.instance }} lost their leases and locks"
          description: "The clients were killed, disconnected, or paused for longer than the lease. Check their logs for lost holds."

      - alert: RmdOwnLeaseInJeopardy
        expr: increase(rm_lease_jeopardies_total[5m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} nearly lost its own lease with an upstream server"
          description: "The upstream server did not respond in time. Check the network between the servers and the load on both."

      - alert: RmdClaimsRefused
        expr: increase(rmd_claims_total{result="refused"}[5m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "holders lost their locks when {{ $labels.instance }} took over"
          description: "The holders reclaimed their locks too late, because they were disconnected for longer than the lease."

      - alert: RmdForcedRelease
        expr: increase(rmd_forced_releases_total[5m]) > 0
        labels: {severity: info}
        annotations:
          summary: "locks were forcibly released on {{ $labels.instance }}"
          description: "The server logs the caller, the lock and the reason under the target rm::audit."

      - alert: RmdLongWait
        expr: rm_lock_oldest_wait_seconds > 60
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "a request has been waiting for a {{ $labels.type }} on {{ $labels.instance }} for {{ $value | humanizeDuration }}"
          description: "Find the resource on the server's web page or with rmctl top, then run rmctl why NAME to see what blocks the request."

      - alert: RmdSessionsNearLimit
        expr: rmd_sessions / rmd_sessions_max > 0.9
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is at {{ $value | humanizePercentage }} of its session limit"
          description: "At the limit, new clients are refused. Run an agent on each host so that its processes share one session."

      - alert: RmdFilesNearLimit
        expr: process_open_fds / rmd_clients_max_fds > 0.9
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is at {{ $value | humanizePercentage }} of its open file limit for accepting clients"
          description: "Each session uses one file descriptor. At the limit, new clients are refused. Raise LimitNOFILE."

      - alert: RmdDataDirUnusable
        expr: rmd_data_dir_usable == 0 or rmd_data_dir_free_bytes < 1e7
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "the data directory of {{ $labels.instance }} is unwritable or nearly full"
          description: "The server may refuse new clients and transactions, and may not start again. rmctl doctor shows the cause."

      - alert: RmdObjectsSuspended
        expr: rmd_objects_suspended == 1
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has started on a blank, outdated or foreign object database"
          description: "Its objects cannot be read or changed. Start it on its own data directory, or use rmctl restore or rmctl objects accept."

      - alert: RmdTransactionStuck
        expr: rm_txn_oldest_pending_seconds > 60
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "a transaction has been pending at {{ $labels.instance }} for {{ $value | humanizeDuration }}"
          description: "Its objects may be locked. Run rmctl txn ls to see which server it is waiting for. Start that server, or use rmctl txn settle if its disk is lost."

      # Servers are scraped at different times, so compare each clock with its scrape timestamp.
      - alert: RmdClockWrong
        expr: abs(rmd_clock_seconds - timestamp(rmd_clock_seconds)) > 10
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "the clock on {{ $labels.instance }} differs from the Prometheus clock by {{ $value | humanizeDuration }}"
          description: "Valid certificates may be rejected. Synchronize the clocks with NTP. If this alert fires for every server, the Prometheus clock is wrong."

      - alert: RmdCertificateExpiresSoon
        expr: rmd_certificate_expiry_seconds - time() < 14 * 86400
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "a certificate in {{ $labels.file }} on {{ $labels.instance }} expires in {{ $value | humanizeDuration }}"
          description: "Connections that use an expired certificate are refused. Replace the file, and the server will reload it automatically."

      - alert: RmdClientCertificateExpiresSoon
        expr: rmd_client_certificate_expires_soon == 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "the certificate of a client of {{ $labels.instance }} expires within 30 days"
          description: "Run rmctl doctor to see the client, and give it a renewed certificate."

      - alert: RmdRestartsOften
        expr: changes(process_start_time_seconds{job="rmd"}[15m]) > 2
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has started {{ $value }} times in 15 minutes"
          description: "Check the server's log to see why it exited."
