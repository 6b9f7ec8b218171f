package doctor

import (
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/internal/host"
)

// Hardware describes this machine and its RDMA adapters, as a node describes its own.
func Hardware() api.Hardware { return host.Hardware(true) }
