package main

import (
	"fmt"

	"golang.org/x/sys/unix"
)

// prefault touches free memory and releases it again, but at most half of what is free.
//
// A virtual machine may return its free pages to the hypervisor, and then takes several times as long
// to fill them. A bucket on tmpfs grows into free pages, so a load of writes would run at one of two
// rates, depending on what had run before it.
func prefault(bytes int64) error {
	var info unix.Sysinfo_t
	if err := unix.Sysinfo(&info); err != nil {
		return fmt.Errorf("find the free memory: %w", err)
	}
	bytes = min(bytes, int64(info.Freeram)*int64(info.Unit)/2)
	pages, err := unix.Mmap(-1, 0, int(bytes), unix.PROT_READ|unix.PROT_WRITE, unix.MAP_PRIVATE|unix.MAP_ANONYMOUS|unix.MAP_POPULATE)
	if err != nil {
		return fmt.Errorf("touch %d bytes of free memory: %w", bytes, err)
	}
	return unix.Munmap(pages)
}
