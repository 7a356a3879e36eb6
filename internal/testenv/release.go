package testenv

// LastRelease is the newest released commit. The tests of upgrades build it from the history.
const LastRelease = "455339e8"
