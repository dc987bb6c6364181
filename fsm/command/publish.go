package command

// publishSpecs are PUBLISH and SPUBLISH as scripts call them. Clients have the frontend's.
func publishSpecs() []*Spec {
	plain, sharded := PublishSpecs()
	plain.Do, sharded.Do = Plain(runPublish), Plain(runSpublish)
	return []*Spec{plain, sharded}
}

// PublishSpecs describes PUBLISH and SPUBLISH, for both the state machine and the frontend.
func PublishSpecs() (plain, sharded *Spec) {
	const flags = PubSub | Loading | Stale | Fast
	specs := inGroup("pubsub", []*Spec{
		{Name: "publish", Arity: 3, Flags: flags,
			Channels: OneChannel, Since: "2.0.0",
			Complexity: "O(N+M) for N clients that listen to the channel and M patterns",
			Summary:    "Sends a message to all who listen to a channel"},
		{Name: "spublish", Arity: 3, Flags: flags,
			Keys: []KeySpec{{Flags: "not_key", Index: 1, Step: 1}}, Channels: OneChannel, Since: "7.0.0",
			Complexity: "O(N) for N clients that listen to the channel",
			Summary:    "Sends a message to all who listen to a channel of a shard"},
	})
	return specs[0], specs[1]
}

// maxMessageBytes is how long a message may be with its channel. The cluster bus takes no more.
const maxMessageBytes = 15 << 20

// CheckMessage returns what is wrong with a message, "" if nothing.
func CheckMessage(channel, text []byte) (wrong string) {
	if len(channel)+len(text) > maxMessageBytes {
		return "ERR message is too large: what is published must fit into 15 MiB"
	}
	return ""
}

func runPublish(c *Ctx)  { c.publish(false) }
func runSpublish(c *Ctx) { c.publish(true) }

func (c *Ctx) publish(sharded bool) {
	switch text := CheckMessage(c.Args[1], c.Args[2]); {
	case text != "":
		c.W.Error(text)
	case c.Publish == nil:
		c.W.Int(0)
	default:
		c.W.Int(int64(c.Publish(sharded, c.Args[1], c.Args[2])))
	}
}
