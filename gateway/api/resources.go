package api

// Resources describes the machine of a node. In a container, memory and CPU are those of its host.
type Resources struct {
	// Disks has one entry for each file system that holds a directory of the node.
	Disks                []DiskSpace `json:"disks,omitempty"`
	MemoryBytes          int64       `json:"memory_bytes,omitempty"` // 0: unknown
	MemoryAvailableBytes int64       `json:"memory_available_bytes"` // without swapping
	CPUs                 int         `json:"cpus,omitempty"`         // 0: unknown
	// CPUBusy is the share of all CPUs that was in use during the last seconds, from 0 to 1.
	CPUBusy *float64 `json:"cpu_busy,omitempty"`
}

// DiskSpace is the size of a file system.
type DiskSpace struct {
	Holds      []string `json:"holds"` // data, journal or read cache
	Path       string   `json:"path"`  // the first of these directories
	TotalBytes int64    `json:"total_bytes"`
	FreeBytes  int64    `json:"free_bytes"` // for a user other than root
}
