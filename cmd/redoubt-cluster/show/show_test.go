package show

import (
	"os/exec"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestFormats(t *testing.T) {
	for _, c := range [][2]string{
		{Bytes(1023), "1023 B"}, {Bytes(1536), "1.5 KiB"}, {Bytes(uint64(1) << 63), "8.0 EiB"},
		{Number(1, "node"), "1 node"}, {Number(0, "node"), "0 nodes"},
		{Plain("zoné \x1b[2J\r\n\u202e\u009b"), `zoné \x1b[2J\r\n\u202e\u009b`},
	} {
		if c[0] != c[1] {
			t.Errorf("%q, want %q", c[0], c[1])
		}
	}
}

func TestShellReadsWhatIsQuoted(t *testing.T) {
	for _, word := range []string{"", "a/b.crt", "my dir", "it's", "$HOME `id`; *", "~"} {
		out, err := exec.Command("sh", "-c", "printf '<%s>' "+Quote(word)).Output()
		if err != nil || string(out) != "<"+word+">" {
			t.Errorf("%q: %s, %v", word, out, err)
		}
	}
}

func TestProgress(t *testing.T) {
	for columns, want := range map[int]string{
		0: "Moving: 10%\nMoving: 60%\n",
		34: clearLine + "[##################..]  90% Movin" + clearLine +
			"[###################.]  95% Movin" + clearLine,
	} {
		synctest.Test(t, func(t *testing.T) {
			var out strings.Builder
			p := newProgress(&out, columns)
			for done := range 20 {
				p.Set("Moving", done, 20)
				p.Say("too soon after the last report")
				time.Sleep(time.Second)
			}
			p.End()
			if got := out.String(); got != want && (columns == 0 || !strings.HasSuffix(got, want)) {
				t.Errorf("%d columns: %q", columns, got)
			}
		})
	}
}
