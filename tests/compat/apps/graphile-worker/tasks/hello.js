module.exports = async payload => console.log(`hello ${payload.name}`)
