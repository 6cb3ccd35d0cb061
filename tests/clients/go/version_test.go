package roundtrip

import (
	"regexp"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"
)

// Tools that are built on franz-go show this guess, and some choose their features by it.
func TestVersionGuess(t *testing.T) {
	request := kmsg.NewPtrApiVersionsRequest()
	request.ClientSoftwareName, request.ClientSoftwareVersion = "test", "1"
	response, err := request.RequestWith(deadline(t), client(t))
	must(t, err)
	guess := kversion.FromApiVersionsResponse(response).VersionGuess()
	t.Log(guess)
	if !regexp.MustCompile(`^(at least |between )?v(3\.9|4\.)`).MatchString(guess) {
		t.Fatalf("the broker is taken for %q", guess)
	}
}
