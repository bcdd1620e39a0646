# Alerts on servers (rmd) for Prometheus. docs/OPERATIONS.md says what each metric means and how to get them.
#
# Name this file under `rule_files` in prometheus.yml. The scrape job is to be called `rmd`, which RmdDown goes by. Times that
# depend on the lease fit the usual one of 15 s. `promtool test rules alerts_test.yml` tries each of them.
groups:
  - name: rmd
    rules:
      - alert: RmdDown
        expr: up{job="rmd"} == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} does not answer Prometheus"
          description: "Clients lose what they hold when their leases end, unless another member takes over. See whether rmd runs, and its log."

      - alert: RmdNotReady
        expr: rmd_ready == 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} does not lend"
          description: "/readyz says why: it has started anew, cannot reach its coordinator, or waits for other members."

      - alert: RmdCoordinatorAway
        expr: rmd_coordinator_connected == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} cannot reach its coordinator"
          description: "A member that cannot is suspended: it grants nothing, and clients lose what they hold. Bring etcd back."

      - alert: RmdCoordinatorWarns
        expr: rmd_coordinator_warnings > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "something is wrong with the coordinator of {{ $labels.instance }}"
          description: "rmctl members and rmctl doctor say what, such as an etcd that is nearly full."

      - alert: RmdReportsMissing
        expr: rmd_reports_missing > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} waits for the reports of {{ $value }} members"
          description: "Until they come it does not lend what it took over. See whether the members reach each other."

      - alert: RmdLeasesLost
        expr: increase(rmd_leases_lost_total[5m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "clients of {{ $labels.instance }} lost their leases, and what they had"
          description: "They were killed, cut off, or paused for longer than a lease. The log of a client says: a hold was lost."

      - alert: RmdOwnLeaseInJeopardy
        expr: increase(rm_lease_jeopardies_total[5m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} nearly lost the lease of what it borrows itself"
          description: "No answer came in time from the server that it borrows from. Look at the network and the load between them."

      - alert: RmdClaimsRefused
        expr: increase(rmd_claims_total{result="refused"}[5m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "holders lost their locks when {{ $labels.instance }} took over"
          description: "They claimed them too late: they were cut off for longer than a lease."

      - alert: RmdForcedRelease
        expr: increase(rmd_forced_releases_total[5m]) > 0
        labels: {severity: info}
        annotations:
          summary: "somebody had locks taken away by force at {{ $labels.instance }}"
          description: "The log of the server says who, which and why, at rm::audit."

      - alert: RmdLongWait
        expr: rm_lock_oldest_wait_seconds > 60
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "somebody has waited for a {{ $labels.type }} at {{ $labels.instance }} for {{ $value | humanizeDuration }}"
          description: "The page of the server and rmctl top say for which; rmctl why NAME says for whom."

      - alert: RmdSessionsNearLimit
        expr: rmd_sessions / rmd_sessions_max > 0.9
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has {{ $value | humanizePercentage }} of the sessions that it admits"
          description: "Beyond that, new clients are refused. Agents let the processes of a machine share one session."

      - alert: RmdFilesNearLimit
        expr: process_open_fds / rmd_clients_max_fds > 0.9
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has {{ $value | humanizePercentage }} of the files open with which it still takes clients"
          description: "Each session takes one, and beyond that new clients are refused. Raise LimitNOFILE."

      - alert: RmdDataDirUnusable
        expr: rmd_data_dir_usable == 0 or rmd_data_dir_free_bytes < 1e7
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} cannot write to its data directory, or soon cannot"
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
          description: "Its objects may be locked. rmctl txn ls shows which server it waits for. Start that server, or use rmctl txn settle if its disk is lost."

      # A clock is compared with that of Prometheus at the moment of its scrape: servers are not scraped at the same time.
      - alert: RmdClockWrong
        expr: abs(rmd_clock_seconds - timestamp(rmd_clock_seconds)) > 10
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "the clock of {{ $labels.instance }} is {{ $value | humanizeDuration }} off that of Prometheus"
          description: "Requests are served out of turn. Let NTP set the clocks. Where all servers fire, that of Prometheus is wrong."

      - alert: RmdCertificateExpiresSoon
        expr: rmd_certificate_expiry_seconds - time() < 14 * 86400
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "a certificate in {{ $labels.file }} of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}"
          description: "After that, connections with it are refused. Put a new one into the file: it is read again by itself."

      - alert: RmdRestartsOften
        expr: changes(process_start_time_seconds{job="rmd"}[15m]) > 2
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has started {{ $value }} times in 15 minutes"
          description: "Its log says why it ended."
