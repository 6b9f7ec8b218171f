package volumelog

import (
	"encoding/binary"

	"github.com/isergate/isergate/objectstore/internal/format"
	"github.com/isergate/isergate/objectstore/internal/request"
)

// Short forms of the names that most files use.

var (
	about            = request.About
	certain          = request.Certain
	certainOf        = request.CertainOf
	checkpointKey    = format.CheckpointKey
	checkpointPrefix = format.CheckpointPrefix
	eachPage         = request.EachPage
	errTaken         = request.ErrTaken
	le               = binary.LittleEndian
	logPrefix        = format.LogPrefix
	parsePosition    = format.ParsePosition
	putOnce          = request.PutOnce
	steady           = request.Steady
	unreadable       = request.Unreadable
	volumePrefix     = format.VolumePrefix
)

const sector = format.Sector

func corruptf(text string, args ...any) error { return request.Corruptf(text, args...) }
func invalidf(text string, args ...any) error { return format.Invalidf(text, args...) }
