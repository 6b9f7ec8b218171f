package initcmd

import (
	"fmt"
	"io"
	"strings"

	"github.com/isergate/isergate/cmd/isergate/internal/cli"
	"github.com/isergate/isergate/cmd/isergate/internal/service"
	"github.com/isergate/isergate/gateway"
	"github.com/isergate/isergate/gateway/config"
	"github.com/isergate/isergate/gateway/units"
	"github.com/isergate/isergate/internal/sitesetup"
)

const (
	readCacheKey, memoryKey = "cache.read_cache", "memory"

	autoSize = "auto"
	// autoComment marks a size that init has derived. The file has the number, which every release reads.
	// The comment travels with the site's settings, and makes a new node derive its own size.
	autoComment = "# auto: each new node derives its own"

	leastReadCache, mostReadCache = 64 * units.MiB, 64 * units.TiB
	defaultMemory, mostMemory     = units.GiB, units.TiB
)

// Tests replace these.
var (
	roomForReadCache = gateway.RoomForReadCache
	machineMemory    = gateway.MemoryLimit
)

func asksForAuto(d *sitesetup.Document) bool {
	return strings.EqualFold(strings.TrimSpace(d.Get(readCacheKey)), autoSize)
}

// chooseSizes derives the read cache from the disk if that is asked for, and the memory from the read
// cache unless the operator has chosen it.
func (s *setup) chooseSizes(d *sitesetup.Document) error {
	autoCache := asksForAuto(d) || d.Comment(readCacheKey) == autoComment
	if autoCache {
		d.Set(readCacheKey, s.flags.Lookup("read-cache").DefValue) // a witness keeps this
	}
	if d.Comment(memoryKey) == autoComment {
		d.Delete(memoryKey)
	}
	c, err := s.inForce(d)
	if err != nil {
		return err
	}
	// The other half is for the page cache and the rest of the machine.
	memory := min(max(machineMemory()/2/units.GiB*units.GiB, defaultMemory), mostMemory)
	if c.Origin(memoryKey) != "default" || s.siteSets(memoryKey) {
		memory = c.Memory
	}
	if autoCache {
		if err := s.chooseReadCache(d, &c, memory); err != nil {
			return err
		}
		if c, err = s.inForce(d); err != nil {
			return err
		}
	}
	if d.Get(memoryKey) == "" {
		s.chooseMemory(d, &c, memory)
	}
	return nil
}

// chooseReadCache fills the disk, as far as the memory allows.
func (s *setup) chooseReadCache(d *sitesetup.Document, c *config.Config, memory units.Size) error {
	if !c.Cluster.Witness {
		room, err := roomForReadCache(c)
		if err != nil {
			return fmt.Errorf("--read-cache auto: %w: give a size instead", err)
		}
		size, unit := min(room, config.LargestReadCache(memory), mostReadCache), leastReadCache
		if size >= 4*units.GiB {
			unit = units.GiB
		}
		s.unusedRoom = room - size
		d.Set(readCacheKey, max(size/unit*unit, leastReadCache).String()) // checkMachine reports a full disk
	}
	d.SetComment(readCacheKey, autoComment)
	return nil
}

// chooseMemory leaves the key out where its default is as good. That default grows to hold the
// read cache's index, and the parts that have a size of their own.
func (s *setup) chooseMemory(d *sitesetup.Document, c *config.Config, most units.Size) {
	size := min(c.SuitableMemory(), most)
	if size <= c.Memory {
		return
	}
	d.Set(memoryKey, size.String())
	d.SetComment(memoryKey, autoComment)
	if sized, err := s.inForce(d); err != nil || sized.MemoryWarning() != "" {
		d.Delete(memoryKey)
	}
}

// inForce returns the configuration that a node with this file would run with.
func (s *setup) inForce(d *sitesetup.Document) (config.Config, error) {
	text, err := d.Text()
	if err != nil {
		return config.Config{}, err
	}
	own, err := completeSettings(text)
	if err != nil || own.Cluster.Witness { // it ignores the site's sizes
		return own, err
	}
	values, _, err := s.siteSettings()
	for _, key := range own.IgnoreSiteSettings {
		delete(values, key)
	}
	withSite, _ := own.Overlay(values) // the node reports a conflict as a problem
	return withSite, err
}

func (s *setup) siteSets(key string) bool {
	values, _, _ := s.siteSettings() // inForce reports the error
	return values[key] != ""
}

// printSizes says what the sizes need of the machine.
func (s *setup) printSizes(w io.Writer, file string) {
	if s.unusedRoom >= units.GiB {
		fmt.Fprintf(w, "The memory limits the read cache, which leaves %s of its disk unused.\n", s.unusedRoom.Human())
	}
	limits := service.LimitsFor(&s.final, machineMemory())
	if file == cli.PackagedConfig {
		fmt.Fprintf(w, "The service may open %d files (LimitNOFILE), and keeps %s of memory under pressure (MemoryLow).\n", limits.Files, limits.MemoryLow.Human())
	} else if files := s.final.SuitableFiles(); files > 4096 {
		fmt.Fprintf(w, "Let the node open at least %d files (ulimit -n).\n", files)
	}
}
