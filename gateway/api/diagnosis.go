package api

// Diagnosis says how long a volume's commands have recently taken, and why. The volume's owner makes it.
type Diagnosis struct {
	Cause          string  `json:"cause"`            // idle, none, read_cache, s3, journal, replication, backpressure, limit, host_link, node or other
	Text           string  `json:"text"`             // the latency and its main cause
	Remedy         string  `json:"remedy,omitempty"` // absent with idle and none
	LatencySeconds float64 `json:"latency_seconds"`  // the mean of the commands that Text names
	WindowSeconds  int     `json:"window_seconds"`
}

// The values of Diagnosis.Cause.
const (
	CauseIdle         = "idle"         // there were no commands
	CauseNone         = "none"         // the commands were fast
	CauseReadCache    = "read_cache"   // reads miss the cache, and the bucket is as fast as usual
	CauseS3           = "s3"           // the bucket is slow, or writes wait for their upload
	CauseJournal      = "journal"      // the owner's disk
	CauseReplication  = "replication"  // the other replicas
	CauseBackpressure = "backpressure" // no room for writes
	CauseLimit        = "limit"        // the volume's limit on IOPS or bandwidth
	CauseHostLink     = "host_link"    // the host is slow to send or take data
	CauseNode         = "node"         // no owner serves the volume, or the owner does not answer
	CauseOther        = "other"        // none of the measured waits
)
