package testenv

// LastRelease is the newest released commit. The tests of upgrades build it from the history.
const LastRelease = "455339e8"

// RefusedRelease is the commit of the release before that one, whose machines are refused.
const RefusedRelease = "04762687"
