package layers

import (
	"encoding/binary"

	"github.com/isergate/isergate/objectstore/internal/format"
)

// Short forms of the names that most files use.

type (
	Entry    = format.Entry
	Layer    = format.Layer
	Manifest = format.Manifest
	PartRef  = format.PartRef
	Position = format.Position
)

var le = binary.LittleEndian
