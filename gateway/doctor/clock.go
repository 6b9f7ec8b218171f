package doctor

import (
	"fmt"
	"time"

	"golang.org/x/sys/unix"
)

// maxSkew is well below the 15 minutes at which S3 refuses a signature.
const maxSkew = time.Minute

// clockSynchronized reports whether a time service disciplines the kernel's clock.
func clockSynchronized() bool {
	state, err := unix.Adjtimex(new(unix.Timex))
	return err == nil && state != unix.TIME_ERROR
}

func checkClock(synchronized bool, skew time.Duration) Finding {
	const remedy = "run a time service, such as chrony or systemd-timesyncd"
	switch {
	case skew.Abs() > maxSkew:
		return Finding{"clock", Warning, fmt.Sprintf("differs from the object store's by %v", skew.Abs()), remedy}
	case !synchronized:
		return Finding{"clock", Warning, "the kernel does not report it as synchronized", remedy}
	}
	return Finding{"clock", OK, "synchronized", ""}
}
