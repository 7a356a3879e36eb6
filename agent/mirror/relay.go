package mirror

import "time"

// Timeout is how long a connection between two hosts may be without an acknowledgement of TCP.
const Timeout = 3 * time.Second
