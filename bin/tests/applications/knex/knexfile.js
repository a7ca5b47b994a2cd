module.exports = { client: "pg", connection: process.env.URL };
