package doctor

import (
	"fmt"
	"os"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/isergate/isergate/gateway/config"
	"github.com/isergate/isergate/gateway/internal/host"
	"github.com/isergate/isergate/gateway/units"
)

// spareFiles is the recommended headroom for connections.
const spareFiles = 1024

// checkLimits examines the running gateway, whose limits may differ from a shell's. Without one it
// examines this process.
func checkLimits(c *config.Config) []Finding {
	var files unix.Rlimit
	pid, who := listenerPID(c.API.Socket), "the gateway"
	if pid == 0 || unix.Prlimit(pid, unix.RLIMIT_NOFILE, nil, &files) != nil {
		pid, who, files.Cur = os.Getpid(), "this shell", host.FileLimit()
	}
	return judgeLimits(c, who, files.Cur, host.MemoryLimit(pid))
}

func judgeLimits(c *config.Config, who string, files uint64, memory units.Size) []Finding {
	need := host.NeededFiles(c)
	f := Finding{"open files", OK, fmt.Sprintf("%s may open %d, %d needed", who, files, need), ""}
	if enough := max(need+spareFiles, c.SuitableFiles()); files < enough {
		f.Result, f.Remedy = Warning, fmt.Sprintf("raise the limit to at least %d (systemd: LimitNOFILE=, shell: ulimit -n)", enough)
		if files >= need+spareFiles {
			f.Remedy += ", so that cached reads need not reopen their files"
		}
	}
	if files < need {
		f.Result = Failed
	}
	m := Finding{"memory", OK, fmt.Sprintf("%s may use %s, %s configured", who, memory.Human(), c.Memory.Human()), ""}
	if memory < c.Memory {
		m.Result, m.Remedy = Warning, "raise the limit (systemd: MemoryMax=), or lower memory in the configuration"
	}
	if advice := c.MemoryAdvice(); advice != "" {
		detail, remedy, _ := strings.Cut(advice, ": ")
		return []Finding{f, m, {"memory", Warning, detail, remedy}}
	}
	return []Finding{f, m}
}

// listenerPID returns the process that listens on a unix socket, or 0.
func listenerPID(socket string) int {
	fd, err := unix.Socket(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_NONBLOCK|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return 0
	}
	defer unix.Close(fd)
	if unix.Connect(fd, &unix.SockaddrUnix{Name: socket}) != nil {
		return 0
	}
	peer, err := unix.GetsockoptUcred(fd, unix.SOL_SOCKET, unix.SO_PEERCRED)
	if err != nil {
		return 0
	}
	return int(peer.Pid)
}
