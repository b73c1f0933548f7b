package bench

// Metric is a value that runs measure.
type Metric struct {
	Name  string `json:"name"`
	Title string `json:"title"`
	Unit  string `json:"unit"`
	// Better is -1 if lower values are better, 1 if higher ones are, and 0 if neither.
	Better int `json:"better"`
}

// metrics are in the order of the tables. The latency of a message is the time from when its
// producer made the record until the read(2) that received it has returned.
var metrics = append([]Metric{
	{"timely_rate", "highest rate with 99% within 100 ms", "rec/s", 1},
	{"cpu_us", "CPU per delivered message", "µs", -1},
	{"cpu_record_us", "CPU per record", "µs", -1},
	{"cores", "CPU", "cores", -1},
	{"switches_record", "voluntary context switches per record", "", -1},
	{"syscalls_record", "system calls per record", "", -1},
	{"allocations_record", "allocations of Go per record", "", -1},
	{"kafka_cores", "Kafka's CPU", "cores", -1},
	{"disk_record", "written to disks per record", "B", -1},
	{"syncs_s", "syncs of all nodes", "/s", -1},
	{"bytes", "bytes per delivered message", "B", -1},
	{"rate", "delivered", "msg/s", 1},
	{"p50_ms", "latency, median", "ms", -1},
	{"p99_ms", "latency, 99%", "ms", -1},
	{"p999_ms", "latency, 99.9%", "ms", -1},
	{"max_ms", "latency, worst", "ms", -1},
	{"busy", "cores busy meanwhile", "%", 0},
	{"age_p50_s", "age of the oldest row, median", "s", -1},
	{"age_p99_s", "age of the oldest row, 99%", "s", -1},
	{"first_publish_s", "answer to the first publish", "s", -1},
	{"publish_p50_s", "answer to a publish, median", "s", -1},
	{"publish_max_s", "answer to a publish, worst", "s", -1},
	{"loaded_s", "time to load the list", "s", -1},
	{"received_kb", "IP packets received", "KB", 0},
	{"skipped", "changes skipped", "", 0},
	{"skipped_share", "their share of all changes", "%", 0},
	{"disconnects", "disconnects", "", -1},
	{"gc_pauses", "garbage collection pauses", "", 0},
	{"gc_p999_ms", "GC pause, 99.9%, upper bound", "ms", -1},
	{"gc_max_ms", "GC pause, longest, upper bound", "ms", -1},
	{"kb_conn", "memory per connection", "KB", -1},
	{"machine_kb_conn", "the same with the kernel's and the load's", "KB", -1},
	{"conns", "connections", "", 0},
	{"nodes", "nodes with clients", "", 0},
	{"probed", "clients that get TCP probes", "", -1},
	{"probes_s", "TCP probes, also between servers", "/s", -1},
	{"killed_max_ms", "latency, worst, after a voter was killed", "ms", -1},
	{"open_s", "time to connect and subscribe all", "s", -1},
	{"records_s", "records taken in by all nodes", "rec/s", 1},
	{"stateless_us", "CPU per record without state", "µs", -1},
	{"state_ratio", "CPU per record, with state ÷ without", "×", -1},
	{"list_cpu_ms", "CPU of all servers per list", "ms", -1},
	{"list_kafka_ms", "Kafka's part of it", "ms", -1},
	{"list_kafka_kb", "sent by Kafka per list", "KB", -1},
	{"fetched", "records fetched from Kafka for lists", "", -1},
	{"lists_quick", "crowd: lists complete within a second", "%", 1},
	{"lists_complete", "crowd: lists complete", "%", 1},
	{"list_p50_ms", "crowd: time of a list, median", "ms", -1},
	{"list_p99_ms", "crowd: time of a list, 99%", "ms", -1},
	{"usual_p99_ms", "live records, 99%, usually", "ms", -1},
	{"removing_p99_ms", "live records, 99%, during the removals", "ms", -1},
	{"usual_cores", "CPU, usually", "cores", -1},
	{"removing_cores", "CPU, during the removals", "cores", -1},
	{"recheck_ms", "a pass over all subscriptions", "ms", -1},
	{"ends_p50_ms", "from a removal until access ends, median", "ms", -1},
	{"ends_p99_ms", "from a removal until access ends, 99%", "ms", -1},
	{"ends_max_ms", "from a removal until access ends, worst", "ms", -1},
	{"ends_wrong", "subscriptions that ended without a removal, or not after one", "", -1},
	{"members_mb", "index of the memberships", "MB", -1},
	{"crowd_p99_ms", "live records, 99%, in the crowd", "ms", -1},
	{"crowd_ratio", "live records, 99%, in the crowd ÷ usually", "×", -1},
	{"listed_s", "until all holders are connected and listed", "s", -1},
	{"holder_bytes", "heap per holder on its node, with its connection", "B", -1},
	{"key_heap_bytes", "heap per holder on another node", "B", -1},
	{"deleting_from_s", "from the kill until deletions begin", "s", -1},
	{"right_s", "from the kill until the list is right", "s", -1},
	{"presence_records", "records written meanwhile", "", -1},
	{"deleting_p99_ms", "live records, 99%, during the deletions", "ms", -1},
	{"deleting_max_ms", "live records, worst, during the deletions", "ms", -1},
	{"first_s", "until ready at the first start", "s", -1},
	{"ready_s", "until ready after a restart", "s", -1},
	{"killed_s", "until ready after kill -9", "s", -1},
	{"backlog_s", "until ready after a backlog", "s", -1},
	{"first_mb", "most memory at the first start", "MB", -1},
	{"backlog_mb", "most memory during a backlog", "MB", -1},
	{"crowd_mb", "most memory in the crowd", "MB", -1},
	{"key_bytes", "memory of the indexes per key", "B", -1},
	{"disk_mb", "state on the disk", "MB", -1},
	{"anon_mb", "memory without pages of files", "MB", -1},
	{"n1_p50_ms", "n1: median", "ms", -1},
	{"n1_p99_ms", "n1: 99%", "ms", -1},
	{"n2_p50_ms", "n2: median", "ms", -1},
	{"n2_p99_ms", "n2: 99%", "ms", -1},
	{"n3_p50_ms", "n3: median", "ms", -1},
	{"n3_p99_ms", "n3: 99%", "ms", -1},
	{"more_p50_ms", "slowest node's median above the consumer's", "ms", -1},
	{"more_p99_ms", "slowest node's 99% above the consumer's", "ms", -1},
	{"written_mb_s", "written to network and disk", "MB/s", -1},
	{"start_s", "until all new edges are ready", "s", -1},
	{"start_cores", "CPU meanwhile", "cores", -1},
	{"start_kafka_cores", "Kafka's CPU meanwhile", "cores", -1},
	{"start_kafka_mb", "written by Kafka meanwhile", "MB", -1},
	{"start_p99_ms", "latency, 99%, meanwhile", "ms", -1},
	{"resume_s", "until all are subscribed again", "s", -1},
	{"not_back", "clients that are not back within the time limit", "", -1},
	{"refused_ops", "ops that were refused and retried", "", -1},
	{"client_cpu_ms", "CPU per client that comes back", "ms", -1},
	{"back_ratio", "time until all are back ÷ the node's CPU time", "×", -1},
	{"kafka_days", "bytes that Kafka sends ÷ those of the day", "×", -1},
	{"fewer_ratio", "time until all are back ÷ that of a tenth of the clients", "×", -1},
	{"index_record", "index of keys on the disk per record", "B", -1},
	{"lone_ms", "a lone phone's wait, median", "ms", -1},
	{"lone_max_ms", "a lone phone's wait, worst", "ms", -1},
	{"lone_cpu_ms", "CPU per lone phone", "ms", -1},
	{"lone_fetches", "fetches per lone phone", "", -1},
	{"lone_kafka_mb", "sent by Kafka per lone phone", "MB", -1},
	{"phones_s", "phones that catch up", "/s", 1},
	{"rooms_s", "rooms that open", "/s", 1},
	{"phones_wait_ms", "their wait, median", "ms", -1},
	{"each_fetches", "fetches for each", "", -1},
	{"each_kafka_mb", "sent by Kafka for each", "MB", -1},
	{"rooms_failed", "rooms that failed", "", -1},
	{"served_2.5", "rooms that open at 2.5 times the capacity ÷ the capacity", "×", 1},
	{"refusal_s_2.5", "at 2.5 times: the wait for a refusal, worst", "s", -1},
	{"unanswered_s_2.5", "at 2.5 times: the wait without an answer at the end, worst", "s", -1},
	{"served_10", "rooms that open at 10 times the capacity ÷ the capacity", "×", 1},
	{"refusal_s_10", "at 10 times: the wait for a refusal, worst", "s", -1},
	{"unanswered_s_10", "at 10 times: the wait without an answer at the end, worst", "s", -1},
	{"kafka_conns", "connections opened to Kafka", "", -1},
	{"phones_ratio", "phones a second ÷ those of 16 at a time", "×", 0},
	{"fast_p50_ms", "the fast client's latency, median", "ms", -1},
	{"fast_p99_ms", "the fast client's latency, 99%", "ms", -1},
	{"usual_p50_ms", "latency, median, before the crowd", "ms", -1},
	{"p50_ratio", "latency, median, in the crowd ÷ before", "×", -1},
	{"publish_failed", "publishes over a new connection that failed", "", -1},
	{"other_resume_s", "an earlier client's resume from Kafka, worst", "s", -1},
	{"other_resume_failed", "those resumes that failed", "", -1},
	{"peak_mb", "the node's peak memory", "MB", -1},
	{"peak_ratio", "the node's peak memory ÷ its limit", "×", -1},
	{"elections", "elections", "", -1},
	{"unready", "failed checks of /readyz", "", -1},
	{"generator_s", "CPU of the crowd's load generator", "s", 0},
	{"not_resumed", "subscriptions not fully resumed", "", -1},
	{"before_p99_ms", "latency, 99%, before some stopped reading", "ms", -1},
	{"p99_ratio", "the others' 99%, after ÷ before", "×", -1},
	{"rss_more_mb", "memory added", "MB", -1},
	{"rss_mb", "memory at the end", "MB", -1},
	{"missing", "records missed", "", -1},
	{"repeated", "records repeated", "", -1},
	{"closed", "connections closed by the server", "", 0},
	{"load_us", "CPU of the load per message", "µs", 0},
	{"busy_server", "server's cores busy, with all that ran there", "%", 0},
	{"busy_rest", "other cores busy", "%", 0},
	{"load_busy", "time that the load ran or waited for a core", "%", 0},
	{"per_read", "messages per read", "", 0},
}, listMetrics()...)

// metric returns the metric with a name.
func metric(name string) Metric {
	for _, m := range metrics {
		if m.Name == name {
			return m
		}
	}
	panic("no metric " + name)
}

// Target is a limit for a metric. The report shows which targets were missed.
type Target struct {
	Metric string  `json:"metric"`
	Of     string  `json:"of,omitempty"`   // the server whose value it is; empty: Tidewire
	Over   string  `json:"over,omitempty"` // the limit is for the ratio to this server's value
	AtMost bool    `json:"at_most"`        // the limit is a maximum; false: a minimum
	Bound  float64 `json:"bound"`
	// Slack allows for noise in a maximum with Over. If it is not zero, the limit is for the value
	// itself: Bound times the other server's highest run, plus Slack.
	Slack float64 `json:"slack,omitempty"`
}
