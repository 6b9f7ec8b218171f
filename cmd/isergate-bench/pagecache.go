package main

import (
	"fmt"
	"math/rand/v2"
	"os"
	"unsafe"

	"golang.org/x/sys/unix"
)

// This file limits a site's share of the page cache, as a machine with less memory would.

// evictionUnit is the size of the ranges that leave the page cache. No page is larger.
const evictionUnit = 2 << 20

// limitPageCache evicts random ranges of the site's files, until about limit bytes of them are cached.
// The files must be synced.
func (s *site) limitPageCache(limit int64) error {
	cached, err := s.pageCacheBytes()
	if err != nil || cached <= limit {
		return err
	}
	excess := 1 - float64(limit)/float64(cached)
	return s.eachFile(func(fd int) error {
		var file unix.Stat_t
		err := unix.Fstat(fd, &file)
		for offset := int64(0); offset < file.Size && err == nil; offset += evictionUnit {
			if rand.Float64() < excess {
				err = unix.Fadvise(fd, offset, evictionUnit, unix.FADV_DONTNEED)
			}
		}
		return err
	})
}

func (s *site) pageCacheBytes() (sum int64, err error) {
	err = s.eachFile(func(fd int) error {
		cached, err := cachedBytes(fd)
		sum += cached
		return err
	})
	return sum, err
}

// cachedBytes returns how much of a file is in the page cache.
func cachedBytes(fd int) (cached int64, _ error) {
	var file unix.Stat_t
	if err := unix.Fstat(fd, &file); err != nil || file.Size == 0 {
		return 0, err
	}
	mapped, err := unix.Mmap(fd, 0, int(file.Size), unix.PROT_READ, unix.MAP_SHARED)
	if err != nil {
		return 0, fmt.Errorf("mmap: %w", err)
	}
	defer unix.Munmap(mapped)
	page := os.Getpagesize()
	pages := make([]byte, (len(mapped)+page-1)/page)
	_, _, errno := unix.Syscall(unix.SYS_MINCORE, uintptr(unsafe.Pointer(&mapped[0])), uintptr(len(mapped)), uintptr(unsafe.Pointer(&pages[0])))
	if errno != 0 {
		return 0, fmt.Errorf("mincore: %w", errno)
	}
	for _, flags := range pages {
		cached += int64(flags&1) * int64(page)
	}
	return cached, nil
}

// resident returns the bytes of memory that the process occupies.
func (p *process) resident() (int64, error) {
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/statm", p.cmd.Process.Pid))
	if err != nil {
		return 0, err
	}
	var size, pages int64
	_, err = fmt.Sscan(string(text), &size, &pages)
	return pages * int64(os.Getpagesize()), err
}
