package api

// HostPath is the state of a host's path through one server.
type HostPath struct {
	Node     string `json:"node"` // ID
	NodeName string `json:"node_name"`
	State    string `json:"state"` // up, missing or node down
	// Transport is that of the host's sessions there: tcp, iser or BothTransports. It is empty without any.
	Transport string `json:"transport,omitempty"`
	// WrongTransport marks a path with a session on another transport than the host is meant to use. A
	// host without a stated transport is meant to use iSER if any of its sessions does.
	WrongTransport bool `json:"wrong_transport,omitempty"`
}

// BothTransports stands for sessions over iSER and over TCP.
const BothTransports = "both"

// The values of HostPath.State.
const (
	PathUp       = "up"        // the host is logged in there, to every target that it uses
	PathMissing  = "missing"   // the server runs, but lacks a session of the host
	PathNodeDown = "node down" // the server is down, or does not report its sessions
)

// HostAtRisk is a host that loses the disks of a target in a failure that the volumes survive.
type HostAtRisk struct {
	Host   string   `json:"host"` // its name, or else its initiator name
	Target string   `json:"target"`
	Nodes  []string `json:"nodes"` // IDs; the loss of all of them cuts the host off
}

// Logins says which hosts are logged in to a node. It has ages instead of times, so that the nodes'
// clocks need not agree.
type Logins struct {
	ServingSeconds float64 `json:"serving_seconds"` // since the node began to accept logins
	Hosts          []Login `json:"hosts,omitempty"`
}

// Login describes the sessions of one initiator with one target at one node.
type Login struct {
	Initiator string `json:"initiator"`
	Target    string `json:"target"`
	// Absent marks a host without a session that logged out, or was given the target, a short time ago.
	Absent bool `json:"absent,omitempty"`
	// Unused means that no session has sent a command, so nothing shows that the host can use the path.
	Unused  bool    `json:"unused,omitempty"`
	Seconds float64 `json:"seconds"` // since the first login, or since the host has been absent
	// Transport is as in HostPath. Releases before 0.7.0 leave it out.
	Transport string `json:"transport,omitempty"`
	// TransportSeconds is the time since a transport was added, or the host's stated one has changed.
	TransportSeconds float64 `json:"transport_seconds,omitempty"`
}
