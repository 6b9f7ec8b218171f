package lab

import (
	"fmt"
	"os"
	"regexp"
	"strconv"
)

var bogoMIPS = regexp.MustCompile(`(?m)^bogomips\s*: ([0-9.]+)$`)

// clock returns the options of qemu and the kernel parameters that set how the guest's time passes.
func (o *Options) clock() (options []string, parameters string) {
	if o.CountedTime {
		return []string{"-accel", "tcg", "-icount", "shift=0"}, " tsc_early_khz=1000000"
	}
	return []string{"-accel", "tcg,thread=multi"}, clockParameter()
}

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
