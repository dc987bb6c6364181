package console

import (
	"net/http"
	"net/http/httptest"
	"reflect"
	"regexp"
	"strings"
	"testing"
)

// TestTypesOfThePage: each property in page/types.js is a field of the Go type of that name, and is
// optional there if the JSON may lack it. tsc checks the page against that file.
func TestTypesOfThePage(t *testing.T) {
	text, err := page.ReadFile("page/types.js")
	if err != nil {
		t.Fatal(err)
	}
	optional := map[string]bool{}
	noteFields(reflect.TypeFor[state](), optional)
	line := regexp.MustCompile(`@typedef \{object\} (\w+)|@property \{.*\} (\[?)(\w+)`)
	typedef, properties := "", 0
	for _, m := range line.FindAllStringSubmatch(string(text), -1) {
		if m[1] != "" {
			typedef = strings.ToLower(m[1])
			continue
		}
		properties++
		name := typedef + "." + m[3]
		if want, known := optional[name]; !known || want != (m[2] != "") {
			t.Errorf("%s: the server knows it: %v, and may leave it out: %v", name, known, want)
		}
	}
	if properties == 0 {
		t.Error("no properties were found")
	}
}

// noteFields notes for each "type.field" that is reached from a type whether it may be left out.
func noteFields(t reflect.Type, optional map[string]bool) {
	switch t.Kind() {
	case reflect.Pointer, reflect.Slice:
		noteFields(t.Elem(), optional)
	case reflect.Struct:
		for f := range t.Fields() {
			if name, options, _ := strings.Cut(f.Tag.Get("json"), ","); name != "" {
				optional[strings.ToLower(t.Name())+"."+name] = strings.Contains(options, "omit")
				noteFields(f.Type, optional)
			}
		}
	}
}

func TestFiles(t *testing.T) {
	mux := http.NewServeMux()
	for _, route := range Routes(Deps{}) {
		mux.Handle(route.Pattern, route.Handler)
	}
	for path, kind := range map[string]string{
		"/": "text/html", "/console/main.js": "text/javascript", "/console/style.css": "text/css",
		"/console/": "", "/console/none.js": "", "/console/..%2Fconsole.go": "", "/other": "",
	} {
		w := httptest.NewRecorder()
		mux.ServeHTTP(w, httptest.NewRequest(http.MethodGet, path, nil))
		if served := w.Code == http.StatusOK; served != (kind != "") {
			t.Errorf("%s: status %d", path, w.Code)
		} else if served && (!strings.HasPrefix(w.Header().Get("Content-Type"), kind) ||
			!strings.HasPrefix(w.Header().Get("Content-Security-Policy"), "default-src 'none';")) {
			t.Errorf("%s: headers %v", path, w.Header())
		}
	}
}

func TestQuoted(t *testing.T) {
	for arg, want := range map[string]string{
		"plain": "plain", "<b>": "<b>", "größe": "größe", "": `""`, "two words": `"two words"`,
		"\xff\n": `"\xff\n"`, `say"`: `"say\""`, "\u202eright-to-left": `"\u202eright-to-left"`,
	} {
		if got := quoted(arg); got != want {
			t.Errorf("%q is shown as %s, want %s", arg, got, want)
		}
	}
}
