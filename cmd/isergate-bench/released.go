package main

// No part produces these types. They remain because they belong to the released API.

// Comparison sets isergate against something else under the same load.
type Comparison struct {
	Load     string  `json:"load"`
	Depth    int     `json:"depth"`
	Class    string  `json:"class"`
	Peer     string  `json:"peer"`
	Rate     float64 `json:"rate_ratio"`
	P50      float64 `json:"p50_ratio"`
	P99      float64 `json:"p99_ratio"`
	CPU      float64 `json:"cpu_ratio"`
	Isergate Sample  `json:"isergate"`
	Other    Sample  `json:"other"`
}

// Carried sets one load over iSER against the same over iSCSI/TCP, and both against a bare TCP connection.
type Carried struct {
	Load      string  `json:"load"`
	Depth     int     `json:"depth"`
	Class     string  `json:"class"`
	Rate      float64 `json:"rate_ratio"`
	P50       float64 `json:"p50_ratio"`
	P99       float64 `json:"p99_ratio"`
	CPU       float64 `json:"cpu_ratio"`
	TargetCPU float64 `json:"target_cpu_ratio"`
	Limit     float64 `json:"iser_to_stream_ratio"`

	ISER   Sample `json:"iser"`
	TCP    Sample `json:"tcp"`
	Stream Sample `json:"stream"`
}

// Replicated says what two more copies of a write cost, beside two bare ones.
type Replicated struct {
	Load     string  `json:"load"`
	Depth    int     `json:"depth"`
	Rate     float64 `json:"rate_ratio"`
	Added    float64 `json:"added_latency_us"`
	Bare     float64 `json:"bare_latency_us"`
	Latency  float64 `json:"bare_to_added_latency_ratio"`
	AddedCPU float64 `json:"added_cpu_us"`
	BareCPU  float64 `json:"bare_cpu_us"`
	CPU      float64 `json:"bare_to_added_cpu_ratio"`

	One   Sample `json:"one"`
	Three Sample `json:"three"`
}

// MirrorSample describes a mirror from the start of a load until it has all of its writes.
type MirrorSample struct {
	LagSeconds      float64 `json:"largest_lag_seconds"`
	UploadedBytes   uint64  `json:"uploaded_bytes"`
	DownloadedBytes uint64  `json:"downloaded_bytes"`
}
