package lab

import (
	"fmt"
	"os"
	"regexp"
	"strconv"
)

var bogoMIPS = regexp.MustCompile(`(?m)^bogomips\s*: ([0-9.]+)$`)

// clockParameter tells the guest's kernel the frequency of its time stamp counter, which is the
// host's. On a busy host the kernel's own calibration can make its clock run ten times too fast.
// On x86 Linux, BogoMIPS is twice that frequency in MHz. The result is empty if it is unknown.
func clockParameter() string {
	info, _ := os.ReadFile("/proc/cpuinfo")
	m := bogoMIPS.FindSubmatch(info)
	if m == nil {
		return ""
	}
	mips, err := strconv.ParseFloat(string(m[1]), 64)
	if err != nil {
		return ""
	}
	return fmt.Sprintf(" tsc_early_khz=%.0f", mips*500)
}
