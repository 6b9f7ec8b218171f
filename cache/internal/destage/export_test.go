package destage

import "time"

// AssumeCompression fixes the rate of compression, which takes no simulated time.
func (d *Destager) AssumeCompression(bytesPerSecond int) {
	const weight = 1 << 20 // outweighs the measurements of a test
	d.lanes.builders.compressed(weight*bytesPerSecond, weight*time.Second)
}
