// Messages sends TEXT to ROOM with the unibus command, and prints the room's later messages until Ctrl-C.
package main

import (
	"encoding/json"
	"fmt"
	"log"
	"os"
	"os/exec"
	"strings"
)

// message is a line of output of "unibus --json tail". For "unibus --json send", only Position is set.
type message struct {
	Position string
	Handle   string
	Text     string // the payload, if it is valid UTF-8
	Base64   []byte // any other payload, which encoding/json decodes
	Revoked  bool   // the sender's device is revoked, so a thief may have written the message
}

func main() {
	if len(os.Args) != 3 {
		log.Fatal("usage: messages ROOM TEXT")
	}
	room, text := os.Args[1], os.Args[2]

	send := exec.Command("unibus", "--json", "send", "--whole", "--", room)
	send.Stdin = strings.NewReader(text)
	send.Stderr = os.Stderr
	output, err := send.Output()
	check("unibus send", err)
	var sent message
	check("decode receipt", json.Unmarshal(output, &sent))
	fmt.Println("sent", sent.Position)

	// With --since, tail also prints the messages that arrive while it starts.
	tail := exec.Command("unibus", "--json", "tail", "--since", sent.Position, "--", room)
	tail.Stderr = os.Stderr
	stdout, err := tail.StdoutPipe()
	check("unibus tail", err)
	check("unibus tail", tail.Start())
	decoder := json.NewDecoder(stdout) // unlike bufio.Scanner, a Decoder has no limit on a line's length
	for decoder.More() {
		var m message
		check("decode message", decoder.Decode(&m))
		if m.Base64 != nil {
			m.Text = string(m.Base64)
		}
		if !m.Revoked {
			fmt.Printf("%s: %q\n", m.Handle, m.Text) // %q escapes what could control the terminal
		}
	}
	check("unibus tail", tail.Wait())
}

func check(step string, err error) {
	if err != nil {
		log.Fatalf("%s: %v", step, err)
	}
}
