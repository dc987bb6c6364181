package standalone

import (
	"testing"

	"github.com/redoubtdb/redoubt/jepsen/sim/simtest"
)

func TestMain(m *testing.M) { simtest.Main(m) }
